import { exchangeParser, type Parser } from './exchange-parser.ts';
import { Reassembler, type Segment } from './segments.ts';

/** Operations that were requested in one message and answered in one message. */
export interface Pair {
  readonly askedAtMs: number;
  /** From the segment that completes the request to the one that completes the answer. Infinity if there is none. */
  readonly latencyMs: number;
  readonly opCount: number;
}

/**
 * Pairs requests with their answers. A connection that was opened
 * before the capture is ignored, because its message boundaries are unknown.
 */
export function pairsOf(segments: Iterable<Segment>, serverPorts: readonly number[]): Pair[] {
  const pairs: Pair[] = [];
  const connections: Connection[] = [];
  const byPorts = new Map<number, Connection>();
  for (const segment of segments) {
    const { fromPort, toPort } = segment;
    const isRequest = serverPorts.includes(toPort);
    const ports = isRequest ? toPort * 2 ** 16 + fromPort : fromPort * 2 ** 16 + toPort;
    if (segment.isSyn && isRequest) {
      const connection = new Connection(toPort, pairs);
      connections.push(connection);
      byPorts.set(ports, connection);
    }
    byPorts.get(ports)?.push(segment);
  }
  for (const connection of connections) connection.end();
  return pairs;
}

interface Direction {
  readonly parse: Parser;
  reassembler?: Reassembler;
}

class Connection {
  readonly #port: number;
  readonly #pairs: Pair[];
  readonly #unanswered = new Map<string, { readonly askedAtMs: number; opCount: number }>();
  readonly #requests: Direction;
  readonly #answers: Direction;
  #nowMs = 0;

  constructor(port: number, pairs: Pair[]) {
    this.#port = port;
    this.#pairs = pairs;
    this.#requests = {
      parse: exchangeParser(
        'request',
        (key, opCount) => void this.#unanswered.set(key, { askedAtMs: this.#nowMs, opCount }),
      ),
    };
    this.#answers = { parse: exchangeParser('answer', (key, opCount) => this.#onAnswer(key, opCount)) };
  }

  push(segment: Segment): void {
    const direction = segment.toPort === this.#port ? this.#requests : this.#answers;
    if (segment.isSyn) direction.reassembler = new Reassembler(segment.sequence);
    this.#nowMs = segment.atMs;
    for (const bytes of direction.reassembler?.push(segment) ?? []) direction.parse(bytes);
  }

  end(): void {
    for (const request of this.#unanswered.values())
      this.#pairs.push({ ...request, latencyMs: Number.POSITIVE_INFINITY });
  }

  /** A frame gets several answers if some of its operations wait for a raise or a handoff. */
  #onAnswer(key: string, opCount: number): void {
    const request = this.#unanswered.get(key);
    if (request === undefined) return;
    this.#pairs.push({ askedAtMs: request.askedAtMs, latencyMs: this.#nowMs - request.askedAtMs, opCount });
    request.opCount -= opCount;
    if (request.opCount <= 0) this.#unanswered.delete(key);
  }
}
