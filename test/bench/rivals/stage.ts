import { mkdirSync } from 'node:fs';
import { messageOf } from '../../../src/base/errors.js';
import { NextResponse } from '../../../src/rpc/gen/seqsvr/v1/seq.js';
import { ClientMachine } from './client/client-machine.js';
import { findProgram, PACKAGES } from './find-program.js';
import type { BenchOptions, Part } from './options.js';
import { startEcho } from './systems/echo.js';
import { startEtcd } from './systems/etcd.js';
import { OurCluster, type OurOptions } from './systems/ours.js';
import { startPostgres } from './systems/postgres.js';
import { type RedisSystem, startRedis } from './systems/redis.js';
import { startTcpEcho, type TcpEcho } from './systems/tcp-echo.js';
import { WorkerHost } from './systems/worker-host.js';
import type { RivalSystem } from './system.js';

export interface Rivals {
  readonly everysec: RedisSystem | undefined;
  readonly always: RedisSystem | undefined;
  readonly etcd: RivalSystem | undefined;
  readonly postgres: RivalSystem | undefined;
  readonly echo: RivalSystem | undefined;
  readonly tcpEcho: TcpEcho | undefined;
}

/** Everything that runs while it is measured: our cluster, the rivals, the client machine. */
export class Stage {
  readonly folder: string;
  readonly options: BenchOptions;
  /** Where profiles go; undefined: nothing is profiled. */
  readonly profileDir: string | undefined;
  readonly #stops: (() => Promise<void>)[] = [];
  readonly #absent = new Set<string>();
  #client: ClientMachine | undefined;
  #failedCount = 0;
  #isStopping = false;

  constructor({ folder, options }: { readonly folder: string; readonly options: BenchOptions }) {
    this.folder = folder;
    this.options = options;
    this.profileDir = options.isProfiled ? `${folder}/profiles` : undefined;
    if (this.profileDir !== undefined) mkdirSync(this.profileDir);
  }

  /** Rivals that are there and would not start. */
  get failedCount(): number {
    return this.#failedCount;
  }

  /** Somebody interrupted, or it is over: nothing more is to be measured. */
  get isStopping(): boolean {
    return this.#isStopping;
  }

  /** The previous client must have been stopped. */
  async startClient({ isProfiled }: { readonly isProfiled: boolean }): Promise<ClientMachine> {
    const client = await ClientMachine.start({ profileDir: isProfiled ? this.profileDir : undefined });
    if (this.#isStopping) await client.stop();
    else this.#client = client;
    return client;
  }

  startOurs(options: Omit<OurOptions, 'folder'>): Promise<OurCluster> {
    return this.keep(OurCluster.start({ ...options, folder: this.folder }));
  }

  startWorkers(workers: number): Promise<WorkerHost> {
    return this.keep(WorkerHost.start({ workers, folder: this.folder }));
  }

  /** Those that the parts to be measured need, and that are installed. What is absent is said and left out. */
  async startRivals(): Promise<Rivals> {
    const redis = (fsync: 'everysec' | 'always') =>
      this.#start('redis-server', PACKAGES.redis, ['next', 'frames'], (program) => startRedis(program, this.folder, fsync));
    const [everysec, always, etcd, postgres, echo, tcpEcho] = await Promise.all([
      redis('everysec'),
      redis('always'),
      this.#start('etcd', PACKAGES.etcd, ['etcd'], (program) => startEtcd(program, this.folder)),
      this.#start('postgres', PACKAGES.postgres, ['postgres'], (program) => startPostgres(program, this.folder)),
      this.#needs(['unary']) ? this.keep(startEcho({ responseBytes: answerBytes() })) : undefined,
      this.#start('gcc', PACKAGES.gcc, process.platform === 'linux' ? ['frames'] : [], () => startTcpEcho(this.folder)),
    ]);
    return { everysec, always, etcd, postgres, echo, tcpEcho };
  }

  /** Returns the path of a program. If it is missing, says so once and names its Debian package. */
  find(name: string, debian: string): string | undefined {
    const program = findProgram(name);
    if (program === undefined && !this.#absent.has(name)) {
      console.log(`${name} is not installed, so what needs it is left out (Debian: apt-get install ${debian}, or run with --install)`);
      this.#absent.add(name);
    }
    return program;
  }

  /** Ends all of it. Never rejects: what would not end is said. */
  async stop(): Promise<void> {
    this.#isStopping = true;
    // The client first: to it a server that goes away is a failure.
    await this.#client?.stop();
    await this.clear();
  }

  /** Stops all servers, so that they do not burden the next part. Never rejects. */
  async clear(): Promise<void> {
    const stops = this.#stops.splice(0);
    for (const outcome of await Promise.allSettled(stops.map((stop) => stop()))) if (outcome.status === 'rejected') console.error(outcome.reason);
  }

  async #start<System extends Pick<RivalSystem, 'stop'>>(
    name: string,
    debian: string,
    parts: readonly Part[],
    start: (program: string) => Promise<System>,
  ): Promise<System | undefined> {
    if (!this.#needs(parts)) return undefined;
    const program = this.find(name, debian);
    if (program === undefined) return undefined;
    try {
      return await this.keep(start(program));
    } catch (error) {
      this.#failedCount += 1;
      console.error(`${name} could not be started: ${messageOf(error)}`);
      return undefined;
    }
  }

  /** What is still starting when everything is stopped is waited for, and stopped as well. */
  keep<System extends { stop(): Promise<void> }>(starting: Promise<System>): Promise<System> {
    // What did not start has ended what it had, and whoever started it said so.
    this.#stops.push(() =>
      starting.then(
        (system) => system.stop(),
        () => undefined,
      ),
    );
    return starting;
  }

  #needs(parts: readonly Part[]): boolean {
    return parts.some((part) => this.options.parts.has(part));
  }
}

/** What our server's answer to the unary `Next` weighs. */
function answerBytes(): number {
  return NextResponse.encode({ first: 1_000n, last: 1_000n, epoch: 2n, routing: undefined, routingDelta: undefined }).finish().length;
}
