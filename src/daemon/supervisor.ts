import { type ChildProcess, spawn, type SpawnOptions } from 'node:child_process';
import {
  closeSync,
  copyFileSync,
  existsSync,
  openSync,
  readFileSync,
  renameSync,
  statSync,
  truncateSync,
} from 'node:fs';
import { type Clock, sleep } from '../base/clock.ts';
import { messageOf, SeqError, ignoreSystemErrors } from '../base/errors.ts';
import type { Observer } from '../base/observer.ts';
import type { Random } from '../base/random.ts';
import { type Incarnation, parseIncarnation } from '../model/ids.ts';
import { EXIT } from './exit.ts';
import { DNS_CACHE_MS } from './dns-caches.ts';
import { INCARNATION_ENV, type ReadyMessage, type StopMessage, SUPERVISED_ENV } from './process.ts';
import { stopLimitsOf } from './stop-limits.ts';

/** How long a node may take from spawn to serving. */
const READY_LIMIT_MS = 30_000 + DNS_CACHE_MS;
/** While a child keeps crashing, the restart delay doubles from the minimum up to the maximum. */
const RESTART_MIN_MS = 200;
const RESTART_MAX_MS = 5_000;
/** The restart delay is reset once a child has lived this long. */
const STABLE_AFTER_MS = 10_000;
const POLL_EVERY_MS = 50;

/** Limits on the log tail that a failure message quotes. */
const QUOTED_LINES_MAX = 8;
const QUOTED_CHARS_MAX = 4_000;
/** The size at which a child's log is rotated. One previous file is kept. */
export const LOG_BYTES_MAX = 4_194_304;

/** One process of the cluster. */
export interface NodeSpec {
  readonly name: string;
  readonly role: 'store' | 'alloc';
  /** Counts from 1 within the role. For a store, this is the Raft node id. */
  readonly id: number;
}

export interface ChildSpec extends NodeSpec {
  readonly configFile: string;
  /** `undefined` if the child inherits the supervisor's output. */
  readonly logFile: string | undefined;
  /** The worker number, from 1. Absent if the child has its own config file. */
  readonly worker?: number;
  /** Variables that override the supervisor's environment. */
  readonly env?: Readonly<Record<string, string>>;
}

/** The signature of spawn() in node:child_process. Tests wrap it to inspect the processes. */
type Spawn = (file: string, args: readonly string[], options: SpawnOptions) => ChildProcess;

export type ChildEvent =
  | { readonly type: 'ready'; readonly child: Child }
  /** `restartInMs` is `undefined` if the child will not be restarted. */
  | { readonly type: 'gone'; readonly child: Child; readonly how: string; readonly restartInMs: number | undefined };

interface SupervisorOptions {
  readonly specs: readonly ChildSpec[];
  readonly program: string;
  readonly restart: boolean;
  readonly clock: Clock;
  readonly random: Random;
  /** Notified when a child becomes ready or exits unexpectedly. Requested stops are not reported. */
  readonly observe: Observer<ChildEvent>;
  /** Called with the children's pids whenever a child starts or exits. */
  readonly onPids: (pids: readonly number[]) => void;
  /** The stop limit of each child. Defaults to STOP_LIMIT_MS. */
  readonly stopLimitMs?: number;
  /** Defaults to spawn() of node:child_process. */
  readonly spawn?: Spawn;
}

/** Runs the processes of a dev cluster or the workers of a host: starts them, restarts them and stops them in order. */
export class Supervisor {
  readonly #options: SupervisorOptions;
  readonly #children = new Map<string, Child>();
  readonly #crashCounts = new Map<string, number>();
  readonly #stopping = new AbortController();

  constructor(options: SupervisorOptions) {
    this.#options = options;
  }

  /**
   * Starts every node of a role. Throws UNAVAILABLE with the log tail of a child that does not serve in time, and
   * CLOSED after stop().
   */
  async start(role: NodeSpec['role']): Promise<void> {
    if (this.#stopping.signal.aborted) throw new SeqError('CLOSED', 'the supervisor is stopping');
    const children = this.#options.specs.filter((spec) => spec.role === role).map((spec) => this.#spawn(spec));
    await Promise.all(children.map((child) => this.#waitUntilReady(child)));
    for (const child of children) void this.#watch(child);
  }

  /** Starts and supervises every node of a role, without a time limit. Resolves when all are serving. */
  async startWithoutDeadline(role: NodeSpec['role']): Promise<void> {
    const children = this.#options.specs.filter((spec) => spec.role === role).map((spec) => this.#spawn(spec));
    for (const child of children) void this.#watch(child);
    const isServing = (): boolean => this.serving(role).length === children.length;
    while (!isServing() && !this.#stopping.signal.aborted)
      await sleep(this.#options.clock, POLL_EVERY_MS, this.#stopping.signal);
  }

  /** The latest process of every node that has been started. */
  get children(): Child[] {
    return [...this.#children.values()];
  }

  /** The children that are serving, in the order of the specs. */
  serving(role: NodeSpec['role']): Child[] {
    return [...this.#children.values()].filter((child) => child.spec.role === role && child.isServing);
  }

  /** Lets the AllocSvrs release their sections while the stores still serve, then stops the stores. Never rejects. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    // A paused child can neither stop nor help the others to drain.
    for (const child of this.#children.values()) child.resume();
    await this.#stopRole('alloc');
    await this.#stopRole('store');
  }

  /** Kills everything at once. Loses nothing that was acknowledged. */
  killAll(): void {
    this.#stopping.abort();
    for (const child of this.#children.values()) child.kill();
  }

  #spawn(spec: ChildSpec): Child {
    const { program, random, spawn } = this.#options;
    // The supervisor chooses the incarnation so that it can later report exactly which one exited.
    const child = new Child({ spec, program, incarnation: parseIncarnation(random.id128()), spawn });
    this.#children.set(spec.name, child);
    this.#reportPids();
    return child;
  }

  async #waitUntilReady(child: Child): Promise<void> {
    const timer = new AbortController();
    const outcome = await Promise.race([
      child.ready.then(() => 'ready'),
      child.exited,
      sleep(this.#options.clock, READY_LIMIT_MS, timer.signal).then(
        () => `did not serve within ${READY_LIMIT_MS / 1000}s`,
      ),
    ]);
    timer.abort();
    if (outcome !== 'ready')
      throw new SeqError(
        'UNAVAILABLE',
        `${child.spec.name} ${outcome}; the end of its log (${child.spec.logFile}):\n${child.logTail()}`,
      );
  }

  /** Waits for a child to exit and restarts it, repeatedly. */
  async #watch(first: Child): Promise<void> {
    let child = first;
    for (;;) {
      const startedMs = this.#options.clock.nowMs();
      const how = await child.exited;
      this.#reportPids();
      if (this.#stopping.signal.aborted) return;
      const restartInMs =
        this.#options.restart && !child.isRefused
          ? this.#backoffMs(child.spec.name, this.#options.clock.nowMs() - startedMs)
          : undefined;
      this.#options.observe({ type: 'gone', child, how, restartInMs });
      if (restartInMs === undefined) return;
      await sleep(this.#options.clock, restartInMs, this.#stopping.signal);
      // A stop may have begun during the delay.
      if (this.#stopping.signal.aborted) return;
      const next = this.#spawn(child.spec);
      void next.ready.then(() => this.#options.observe({ type: 'ready', child: next }));
      child = next;
    }
  }

  #backoffMs(name: string, livedMs: number): number {
    const crashCount = livedMs >= STABLE_AFTER_MS ? 0 : (this.#crashCounts.get(name) ?? 0);
    this.#crashCounts.set(name, crashCount + 1);
    return Math.min(RESTART_MAX_MS, RESTART_MIN_MS * 2 ** Math.min(crashCount, 10));
  }

  async #stopRole(role: NodeSpec['role']): Promise<void> {
    const children = [...this.#children.values()].filter(({ spec }) => spec.role === role);
    for (const child of children) child.stop();
    const timer = new AbortController();
    void sleep(this.#options.clock, stopLimitsOf(this.#options.stopLimitMs).killAfterMs, timer.signal).then(() => {
      for (const child of children) child.kill();
    });
    await Promise.all(children.map((child) => child.exited));
    timer.abort();
  }

  #reportPids(): void {
    const pids = [...this.#children.values()].map((child) => child.pid).filter((pid) => pid > 0);
    this.#options.onPids(pids);
  }
}

/**
 * One process of a node. It is spawned directly, because the exit of a shell or wrapper would not prove that the node
 * has exited.
 */
export class Child {
  readonly spec: ChildSpec;
  /** Meaningful only for an AllocSvr. */
  readonly incarnation: Incarnation;
  /** Resolves once the child serves. Never rejects, and stays pending if the child exits first. */
  readonly ready: Promise<void>;
  /** Resolves once the child has been reaped, with a phrase such as 'was killed by SIGKILL'. Never rejects. */
  readonly exited: Promise<string>;
  readonly #process: ChildProcess;
  #isReady = false;
  #isPaused = false;
  #hasExited = false;

  /** Runs `program` with the current Node binary. Output goes to a new log file, and the previous file is kept. */
  constructor(options: {
    readonly spec: ChildSpec;
    readonly program: string;
    readonly incarnation: Incarnation;
    readonly spawn?: Spawn | undefined;
  }) {
    this.spec = options.spec;
    this.incarnation = options.incarnation;
    const { configFile, logFile, worker, env } = options.spec;
    const log = logFile === undefined ? 'inherit' : openLog(logFile);
    const workerArgs = worker === undefined ? [] : ['--worker', String(worker)];
    const start = options.spawn ?? spawn;
    this.#process = start(process.execPath, [options.program, 'start', '--config', configFile, ...workerArgs], {
      stdio: ['ignore', log, log, 'ipc'],
      env: { ...process.env, ...env, [SUPERVISED_ENV]: '1', [INCARNATION_ENV]: options.incarnation },
    });
    if (typeof log === 'number') closeSync(log);
    this.ready = new Promise((resolve) => {
      this.#process.on('message', (message: ReadyMessage) => {
        if (message.type !== 'ready') return;
        this.#isReady = true;
        resolve();
      });
    });
    this.exited = new Promise((resolve) => {
      const end = (how: string): void => {
        this.#hasExited = true;
        resolve(how);
      };
      this.#process.once('exit', (code, signal) =>
        end(signal === null ? `ended with exit code ${code}` : `was killed by ${signal}`),
      );
      // For a running process, 'error' only means that a signal or message was not delivered. It is not an exit.
      this.#process.on('error', (error) => {
        if (this.#process.pid === undefined) end(`could not be started: ${messageOf(error)}`);
      });
    });
  }

  /** 0 if the process could not be started. */
  get pid(): number {
    return this.#process.pid ?? 0;
  }

  /** The child has reported that it is ready, and has neither exited nor been paused. */
  get isServing(): boolean {
    return this.state === 'running';
  }

  get state(): 'starting' | 'running' | 'paused' | 'down' {
    if (this.#hasExited) return 'down';
    if (this.#isPaused) return 'paused';
    return this.#isReady ? 'running' : 'starting';
  }

  /** The child refused to run because the cluster removed it. A restart would fail in the same way. */
  get isRefused(): boolean {
    return this.#process.exitCode === EXIT.unsafe;
  }

  /** Requests a graceful stop. Does nothing if the child has exited. */
  stop(): void {
    if (this.#hasExited || !this.#process.connected) return;
    const message: StopMessage = { type: 'stop' };
    // If the send fails, the child is about to exit or will be killed at the time limit.
    this.#process.send(message, () => undefined);
  }

  kill(): void {
    if (!this.#hasExited) this.#process.kill('SIGKILL');
  }

  /** Freezes the process until resume(). Throws INVALID_ARGUMENT on Windows, which has no such signal. */
  pause(): void {
    if (process.platform === 'win32')
      throw new SeqError('INVALID_ARGUMENT', 'pausing a process needs SIGSTOP, which Windows lacks');
    this.#isPaused = this.#process.kill('SIGSTOP');
  }

  resume(): void {
    if (this.#isPaused) this.#process.kill('SIGCONT');
    this.#isPaused = false;
  }

  /** The end of the child's log, for an error message. */
  logTail(): string {
    const { logFile } = this.spec;
    if (logFile === undefined || !existsSync(logFile)) return '';
    const text = readFileSync(logFile, 'utf8').slice(-QUOTED_CHARS_MAX).trimEnd();
    return text.split('\n').slice(-QUOTED_LINES_MAX).join('\n');
  }
}

/**
 * Opens a new log file and keeps the previous one. Returns 'ignore' on failure, so that the child runs without a log.
 */
export function openLog(file: string): number | 'ignore' {
  const opened = ignoreSystemErrors(() => {
    if (existsSync(file)) renameSync(file, `${file}.1`);
    // Only in append mode does the child continue at offset 0 after the file is truncated.
    return openSync(file, 'a');
  });
  return opened ?? 'ignore';
}

/**
 * Rotates an oversized log by copying and truncating it. The child keeps writing to the same file, so a line written at
 * that moment may be lost.
 */
export function rotateLog(file: string, bytesMax = LOG_BYTES_MAX): void {
  ignoreSystemErrors(() => {
    if (statSync(file).size <= bytesMax) return;
    // If the disk is full, sacrifice the old lines.
    ignoreSystemErrors(() => copyFileSync(file, `${file}.1`));
    truncateSync(file);
  });
}
