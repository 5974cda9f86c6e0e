import { expect } from 'chai';
import type { Command } from '../../harness/processes/run.ts';
import { pause, until } from '../../harness/until.ts';
import { violation } from '../../harness/violation.ts';
import { Library, type LibraryCall } from '../library.ts';
import { Tap } from '../tap.ts';
import { BAND_SIZE, type Ports, type Server, type Stops } from './servers.ts';

/** Outlasts a process's start and a call's timeout. */
const PATIENT_MS = 45_000;
const RETRY_EVERY_MS = 200;
/** Outlasts the interval in which every client checks its listed addresses. */
const RECHECK_MS = 7_000;
/** Over gRPC the server can be the one that refuses. */
const GRPC_REFUSAL = /and the call is for cluster/;

export interface Client {
  readonly command: Command;
  readonly port: keyof Ports;
}

export const NOT_SEQSVR = /is not a seqsvr node/;
export const DIFFERENT_CLUSTERS = /different clusters/;

/** One client object that writes and follows one key. Each of its addresses is a tap, which can change its server. */
export class Application {
  readonly taps: Tap[] = [];
  readonly stops: Stops = [];
  readonly #client: Client;
  readonly #key: string;
  #library: Library | undefined;
  #reader: LibraryCall | undefined;
  #cursor = 0n;
  /** The servers whose numbers the client may have seen. */
  readonly #accepted = new Set<Server>();

  constructor(client: Client, key: string) {
    this.#client = client;
    this.#key = key;
  }

  get usesGrpc(): boolean {
    return this.#client.port !== 'redis';
  }

  get warnings(): string {
    return this.#library?.errorText ?? '';
  }

  /** An array becomes the client's list of nodes, in which `undefined` is a node that is down. */
  async start(servers: Ports | (Ports | undefined)[], { cluster }: { readonly cluster?: string } = {}): Promise<void> {
    for (const server of [servers].flat()) this.taps.push(await Tap.open(server?.[this.#client.port]));
    const addresses = this.taps.map(({ address }) => address);
    this.#library = new Library(this.#client.command, `redis://${addresses[0]}`, {
      ...(Array.isArray(servers) && { SEQSVR_NODES: addresses.join() }),
      ...(cluster !== undefined && { SEQSVR_CLUSTER: cluster }),
    });
  }

  async stop(): Promise<void> {
    await this.#library?.kill();
    for (const tap of this.taps) tap.close();
    for (const stop of this.stops.toReversed()) await stop();
  }

  /** Puts another server behind some addresses (by default all), and closes their connections as a restart does. */
  replace(server: Ports | undefined, taps: readonly Tap[] = this.taps): void {
    for (const tap of taps) {
      tap.target = server?.[this.#client.port];
      tap.isDropping = false;
      tap.disconnect();
    }
  }

  /** Takes a number, and returns the driver's answer. */
  next(): Promise<string> {
    return this.#library!.begin('next', this.#key).take(PATIENT_MS);
  }

  /** Takes a number and writes a record, which must reach the reader. That is the same reader until one is refused. */
  async expectServedBy(server: Server, answer = this.next()): Promise<void> {
    this.#accepted.add(server);
    this.#reader ??= this.#follow();
    const outcome = checkOrigin(await answer, [server]);
    expect(outcome, outcome).to.match(/^ok /);
    const seq = await this.#library!.commit(this.#key, PATIENT_MS);
    checkOrigin(`ok ${seq}`, [server]);
    while (this.#cursor < seq) {
      const event = await this.#read(this.#reader);
      expect(event, event).to.match(/^read /);
    }
  }

  async expectStillServedBy(server: Server): Promise<void> {
    for (const endMs = performance.now() + RECHECK_MS; performance.now() < endMs; await pause(RETRY_EVERY_MS))
      await this.expectServedBy(server);
  }

  /** Calls may fail until the client has checked its addresses again. */
  async expectRecovery(server: Server): Promise<void> {
    await this.callUntil('ok', server);
    await this.expectServedBy(server);
  }

  /** Repeats a call until it has this outcome. Every number must come from `server`. */
  async callUntil(outcome: 'ok' | 'error', server: Server): Promise<void> {
    for (const endMs = performance.now() + PATIENT_MS; ; await pause(RETRY_EVERY_MS)) {
      const answer = checkOrigin(await this.next(), [server]);
      if (answer.startsWith(outcome)) return;
      expect(performance.now(), `calls still end with: ${answer}`).to.be.below(endMs);
    }
  }

  /** A call, a write, the running reader and a new reader must all fail for this reason. */
  async expectRefusal(reason: RegExp, answer = this.next()): Promise<void> {
    const readers = { 'the running reader': this.#reader, 'a new reader': this.#follow() };
    this.#reader = undefined;
    await this.expectFailedCalls(reason, answer);
    // The Node client warns instead, and its readers wait for the right cluster.
    if (this.usesGrpc) await until('the client warns', PATIENT_MS, () => /SeqsvrWarning/.exec(this.warnings)?.[0]);
    for (const [name, reader] of Object.entries(readers)) {
      if (reader === undefined) continue;
      if (this.usesGrpc) for (const event of reader.events) checkOrigin(event, [...this.#accepted]);
      else this.#checkRefusal(await this.#readToEnd(reader), { reason, name });
    }
  }

  async expectFailedCalls(reason: RegExp, answer = this.next()): Promise<void> {
    const [next, write] = await Promise.all([answer, this.#library!.begin('write', this.#key).take(PATIENT_MS)]);
    for (const [name, event] of Object.entries({ next, write }))
      this.#checkRefusal(checkOrigin(event, []), { reason, name });
  }

  /** Calls and the reader may fail or go on, but only with numbers of `server`. */
  async expectNothingBut(server: Server): Promise<void> {
    for (const endMs = performance.now() + RECHECK_MS; performance.now() < endMs; await pause(RETRY_EVERY_MS)) {
      checkOrigin(await this.next(), [server]);
      while (this.#reader!.events.length > 0) await this.#read(this.#reader!);
    }
  }

  #follow(): LibraryCall {
    return this.#library!.begin('followEarly', this.#key, this.#cursor);
  }

  async #read(reader: LibraryCall): Promise<string> {
    const event = checkOrigin(await reader.take(PATIENT_MS), [...this.#accepted]);
    const [kind, , upTo = ''] = event.split(' ');
    if (kind !== 'read') return event;
    this.#cursor = BigInt(upTo);
    reader.reply('ok');
    return event;
  }

  async #readToEnd(reader: LibraryCall): Promise<string> {
    for (;;) {
      const event = await this.#read(reader);
      if (!event.startsWith('read ')) return event;
    }
  }

  #checkRefusal(event: string, { reason, name }: { readonly reason: RegExp; readonly name: string }): void {
    const context = `${name} ended with: ${event}`;
    expect(event, context).to.match(this.usesGrpc ? /^error (UNAVAILABLE|TIMEOUT)/ : /^error .*UNAVAILABLE/);
    if (this.usesGrpc && (reason === NOT_SEQSVR || GRPC_REFUSAL.test(event))) return;
    expect(event, context).to.match(reason);
  }
}

/** Returns the event of a driver. Throws unless it is an error, or its last number comes from one of the servers. */
function checkOrigin(event: string, servers: readonly Server[]): string {
  if (event.startsWith('error')) return event;
  const seq = BigInt(event.split(' ').at(-1)!);
  const isExpected = servers.some(({ base }) => seq > base && seq < base + BAND_SIZE);
  expect(isExpected, violation(`the client used a cluster that it must refuse: ${event}`)).to.equal(true);
  return event;
}
