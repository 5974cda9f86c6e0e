import { randomUUID } from 'node:crypto';
import { readdirSync } from 'node:fs';
import { expect } from 'chai';
import { Proxy as TcpProxy } from '../harness/network/proxy.ts';
import { freePort } from '../harness/ports.ts';
import { pause } from '../harness/until.ts';
import type { BurstNode } from './burst.ts';
import type { ConnectingLibrary } from './languages/language.ts';
import { Program } from '../harness/processes/program.ts';

const HOST = '127.0.0.1';
const TIMEOUT_MS = 50_000;
const BURST_CONNECTIONS_MIN = 6;
const BURST_CALLERS = 400;
const BURST_DELAY_MS = 30;
const BURST_LIMIT_MS = 30_000;
const CONNECT_LIMIT_MS = 15_000;
const QUIET_MS = 1_000;
/** Long keys tell a call from a health check or a closing alert, even under TLS. */
const KEY_BYTES = 300;

/** A driver of burst.ts that reaches its node through a proxy. */
export class ProxiedClient {
  readonly node: BurstNode;
  readonly library: ConnectingLibrary;
  readonly proxy = new TcpProxy({ place: 'node', sourceOf: () => 'client' });
  readonly #program: Program;
  readonly #prefix = randomUUID().padEnd(KEY_BYTES, '-');
  #firstFileCount = 0;

  static async start(node: BurstNode, library: ConnectingLibrary): Promise<ProxiedClient> {
    const port = await freePort();
    const client = new ProxiedClient(node, library, port);
    const targetPort = library.usesGrpc ? node.grpcPort : node.redisPort;
    await client.proxy.open({ host: HOST, port, targetHost: HOST, targetPort });
    return client;
  }

  private constructor(node: BurstNode, library: ConnectingLibrary, port: number) {
    this.node = node;
    this.library = library;
    this.#program = new Program(library.command, {
      ADDRESS: `${HOST}:${port}`,
      TLS_FOLDER: node.hasTls ? node.folder : '',
      CLIENT: 'library',
      CALLERS: '0',
    });
  }

  get errorText(): string {
    return this.#program.errorText;
  }

  /** The open files beyond those after the first call. */
  get addedFileCount(): number {
    return readdirSync(`/proc/${this.#program.pid}/fd`).length - this.#firstFileCount;
  }

  get deadConnectionsUsed(): number {
    return this.proxy.lostBytes.filter((bytes) => bytes >= KEY_BYTES).length;
  }

  /** Runs a crowd, and returns how many of its callers had a failed call. */
  async run(verb: 'next' | 'poll', { callerCount = 1, callCount = 1, timeoutMs = TIMEOUT_MS } = {}): Promise<number> {
    this.#program.write([verb, `${this.#prefix}${verb}`, callerCount, callCount, timeoutMs].join(' '));
    return Number(await this.#program.read());
  }

  /** Fills the pool with idle connections. */
  async burst(): Promise<void> {
    expect(await this.run('next'), this.errorText).to.equal(0);
    this.#firstFileCount = this.addedFileCount;
    const endMs = performance.now() + BURST_LIMIT_MS;
    // A library needs several connections only for batches that are full, and in flight together.
    this.proxy.apply({ delayMs: { min: BURST_DELAY_MS, max: BURST_DELAY_MS } });
    do {
      expect(performance.now(), 'the burst opens too few connections').to.be.below(endMs);
      expect(await this.run('next', { callerCount: BURST_CALLERS, callCount: 3 }), this.errorText).to.equal(0);
    } while (!this.library.usesGrpc && this.proxy.acceptedCount < BURST_CONNECTIONS_MIN);
    this.proxy.apply({});
    await this.untilConnected();
  }

  /** Waits until the client opens no further connections, or for CONNECT_LIMIT_MS. */
  async untilConnected(): Promise<void> {
    const endMs = performance.now() + CONNECT_LIMIT_MS;
    for (let count = -1; count < this.proxy.acceptedCount && performance.now() < endMs; await pause(QUIET_MS))
      count = this.proxy.acceptedCount;
  }

  async wakeReaders(count: number): Promise<void> {
    await using writer = this.node.client();
    const keys = Array.from({ length: count }, (_, at) => `${this.#prefix}poll${at}`);
    await Promise.all(keys.map((key) => writer.key(key).next({ timeoutMs: TIMEOUT_MS })));
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.#program.kill();
    this.proxy.close();
  }
}
