import { readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { SeqClient } from '../../src/client/client.ts';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.ts';
import { ca, leaf } from '../harness/fixtures/certificates.ts';
import { familyCpuSecondsOf } from '../harness/processes/process-figures.ts';
import type { Command } from '../harness/processes/run.ts';
import { pause } from '../harness/until.ts';
import { Program } from '../harness/processes/program.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const SAMPLE_EVERY_MS = 250;
const OUTAGE_MS = 2_000;
/** The state of a connection in /proc/net/tcp. */
const ESTABLISHED = '01';

export interface BurstFigures {
  readonly callCount: number;
  readonly failedCount: number;
  readonly callsPerSecond: number;
  readonly cpuMicrosPerCall: number;
  /** These two are the highest samples. */
  readonly connectionCount: number;
  readonly threadCount: number;
}

export interface BurstOptions {
  readonly command: Command;
  /** `failover` is Go's NewFailover. */
  readonly client: 'plain' | 'library' | 'failover';
  readonly callerCount: number;
}

/**
 * Runs a driver whose callers take numbers without a pause, with a client certificate. It answers each empty line
 * with the counts of its successful and failed calls. An empty `TLS_FOLDER` turns TLS off.
 *
 * The line `next|poll PREFIX CALLERS CALLS TIMEOUT_MS` runs a crowd. Each caller takes numbers or makes long polls on
 * the key PREFIX + its index, and stops at a failure. The answer is the number of callers that failed.
 */
export class Burst {
  readonly program: Program;
  readonly #node: BurstNode;

  constructor(node: BurstNode, { command, client, callerCount }: BurstOptions) {
    this.#node = node;
    this.program = new Program(command, {
      ADDRESS: `127.0.0.1:${node.redisPort}`,
      TLS_FOLDER: node.folder,
      CLIENT: client,
      CALLERS: String(callerCount),
    });
  }

  async totals(): Promise<{ callCount: number; failedCount: number; cpuSeconds: number; atMs: number }> {
    this.program.write('');
    const [callCount, failedCount] = (await this.program.read()).split(' ').map(Number) as [number, number];
    return { callCount, failedCount, cpuSeconds: familyCpuSecondsOf(this.program.pid), atMs: performance.now() };
  }

  async measure(during: () => Promise<unknown>): Promise<BurstFigures> {
    const before = await this.totals();
    let [connectionCount, threadCount] = [0, 0];
    const ended = during().then(() => true);
    do {
      connectionCount = Math.max(connectionCount, this.#node.connectionCount());
      threadCount = Math.max(threadCount, readdirSync(`/proc/${this.program.pid}/task`).length);
    } while ((await Promise.race([ended, pause(SAMPLE_EVERY_MS)])) !== true);
    const after = await this.totals();
    const callCount = after.callCount - before.callCount;
    return {
      callCount,
      failedCount: after.failedCount - before.failedCount,
      callsPerSecond: (1_000 * callCount) / (after.atMs - before.atMs),
      cpuMicrosPerCall: (1e6 * (after.cpuSeconds - before.cpuSeconds)) / callCount,
      connectionCount,
      threadCount,
    };
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.program.kill();
  }
}

/** One node. Its folder has `ca.crt`, `client.crt` and `client.key`. */
export class BurstNode {
  readonly folder = temporaryFolder({ isInProject: true });
  readonly hasTls: boolean;
  #port = 0;
  #served: ServedNode | undefined;

  constructor({ hasTls }: { readonly hasTls: boolean }) {
    this.hasTls = hasTls;
  }

  get grpcPort(): number {
    return this.#port;
  }

  get redisPort(): number {
    return this.#port + SERVE_OFFSETS.redis;
  }

  async start(): Promise<void> {
    writeFileSync(join(this.folder, 'ca.crt'), ca.cert);
    for (const role of ['gateway', 'client'] as const) {
      const { cert, key } = await leaf({ role, name: role }, { isServer: role === 'gateway' });
      writeFileSync(join(this.folder, `${role}.crt`), cert);
      writeFileSync(join(this.folder, `${role}.key`), key, { mode: 0o600 });
    }
    this.#port = await freeServePort();
    await this.serve();
  }

  client(): SeqClient {
    const read = (name: string): string => readFileSync(join(this.folder, name), 'utf8');
    const tls = { ca: ca.cert, cert: read('client.crt'), key: read('client.key') };
    return SeqClient.lazy({ endpoints: [`127.0.0.1:${this.#port}`], ...(this.hasTls && { tls }) });
  }

  async crash(): Promise<void> {
    await this.#served?.stop('SIGKILL');
  }

  async crashAndRestart(): Promise<void> {
    await this.crash();
    await pause(OUTAGE_MS);
    await this.serve();
  }

  connectionCount(): number {
    const port = this.redisPort.toString(16).toUpperCase().padStart(4, '0');
    const connection = new RegExp(`:${port} \\S+ ${ESTABLISHED} `, 'g');
    return new Set(readFileSync('/proc/net/tcp', 'utf8').match(connection)).size;
  }

  async stop(): Promise<void> {
    await this.#served?.stop('SIGKILL');
  }

  async serve(): Promise<void> {
    const tls = { 'tls-ca': 'ca.crt', 'tls-cert': 'gateway.crt', 'tls-key': 'gateway.key' };
    const files = { data: 'data', ...(this.hasTls && tls) };
    const flags = Object.entries(files).flatMap(([flag, name]) => [`--${flag}`, join(this.folder, name)]);
    this.#served = new ServedNode(['serve', '--port', String(this.#port), ...flags]);
    await this.#served.logged('processReady');
  }
}
