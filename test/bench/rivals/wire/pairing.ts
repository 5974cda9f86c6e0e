import type { Parser, Protocol } from './protocols.js';
import { Reassembler, type Segment } from './segments.js';

/** Operations that were requested in one message and answered in one message. */
export interface Pair {
  readonly port: number;
  readonly askedAtMs: number;
  /** From the segment that completes the request to the one that completes the answer. Infinity if there is none. */
  readonly latencyMs: number;
  readonly opCount: number;
}

/**
 * Pairs requests with their answers. `protocols` has an entry for each server port. A connection that was opened
 * before the capture is ignored, because its message boundaries are unknown.
 */
export function pairsOf(segments: Iterable<Segment>, protocols: ReadonlyMap<number, Protocol>): Pair[] {
  const pairs: Pair[] = [];
  const connections: Connection[] = [];
  const byPorts = new Map<number, Connection>();
  for (const segment of segments) {
    const { fromPort, toPort } = segment;
    const protocol = protocols.get(toPort);
    const ports = protocol === undefined ? fromPort * 2 ** 16 + toPort : toPort * 2 ** 16 + fromPort;
    if (segment.isSyn && protocol !== undefined) {
      const connection = new Connection(toPort, protocol, pairs);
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
  readonly #unanswered = new Map<string | number, { readonly askedAtMs: number; opCount: number }>();
  readonly #requests: Direction;
  readonly #answers: Direction;
  #nowMs = 0;

  constructor(port: number, protocol: Protocol, pairs: Pair[]) {
    this.#port = port;
    this.#pairs = pairs;
    this.#requests = { parse: protocol('request', (key, opCount) => void this.#unanswered.set(key, { askedAtMs: this.#nowMs, opCount })) };
    this.#answers = { parse: protocol('answer', (key, opCount) => this.#onAnswer(key, opCount)) };
  }

  push(segment: Segment): void {
    const direction = segment.toPort === this.#port ? this.#requests : this.#answers;
    if (segment.isSyn) direction.reassembler = new Reassembler(segment.sequence);
    this.#nowMs = segment.atMs;
    for (const bytes of direction.reassembler?.push(segment) ?? []) direction.parse(bytes);
  }

  end(): void {
    for (const request of this.#unanswered.values()) this.#pairs.push({ port: this.#port, ...request, latencyMs: Number.POSITIVE_INFINITY });
  }

  /** A frame gets several answers if some of its operations wait for a raise or a handoff. */
  #onAnswer(key: string | number, opCount: number): void {
    const request = this.#unanswered.get(key);
    if (request === undefined) return;
    this.#pairs.push({ port: this.#port, askedAtMs: request.askedAtMs, latencyMs: this.#nowMs - request.askedAtMs, opCount });
    request.opCount -= opCount;
    if (request.opCount <= 0) this.#unanswered.delete(key);
  }
}
