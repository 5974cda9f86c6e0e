import { type ChildProcess, spawn, type SpawnOptions } from 'node:child_process';
import { closeSync, copyFileSync, existsSync, openSync, readFileSync, renameSync, statSync, truncateSync } from 'node:fs';
import { type Clock, sleep } from '../base/clock.js';
import { messageOf, SeqError } from '../base/errors.js';
import type { Observer } from '../base/observer.js';
import type { Random } from '../base/random.js';
import { type Incarnation, parseIncarnation } from '../model/ids.js';
import { EXIT } from './exit.js';
import { INCARNATION_ENV, KILL_AFTER_MS, type ReadyMessage, type StopMessage, SUPERVISED_ENV } from './process.js';

/** How long a node may take from spawn to serving, in ms. */
const READY_LIMIT_MS = 30_000;
/** The wait before a restart doubles from the first to the second while a child keeps dying, in ms. */
const RESTART_MIN_MS = 200;
const RESTART_MAX_MS = 5_000;
/** A child that served this long, in ms, is no longer thought of as one that keeps dying. */
const STABLE_AFTER_MS = 10_000;
const LOOK_EVERY_MS = 50;

export type ChildEvent =
  | { readonly type: 'ready'; readonly child: Child }
  /** `restartInMs` is undefined when it stays down. */
  | { readonly type: 'gone'; readonly child: Child; readonly how: string; readonly restartInMs: number | undefined };

export interface SupervisorOptions {
  readonly specs: readonly ChildSpec[];
  readonly program: string;
  readonly restart: boolean;
  readonly clock: Clock;
  readonly random: Random;
  /** Hears of children that became ready or died by themselves, not of those that were told to stop. */
  readonly observe: Observer<ChildEvent>;
  /** Hears the pids that run, each time they change. */
  readonly onPids: (pids: readonly number[]) => void;
  /** Default: Node's own. */
  readonly spawn?: Spawn;
}

/** Runs child processes, those of a dev cluster or the workers of a host: starts them, starts dead ones again, stops them in order. */
export class Supervisor {
  readonly #options: SupervisorOptions;
  readonly #children = new Map<string, Child>();
  readonly #deaths = new Map<string, number>();
  readonly #stopping = new AbortController();

  constructor(options: SupervisorOptions) {
    this.#options = options;
  }

  /** Starts every node of a role. Throws UNAVAILABLE with a child's last log lines unless all serve in time; CLOSED after stop. */
  async start(role: DevNode['role']): Promise<void> {
    if (this.#stopping.signal.aborted) throw new SeqError('CLOSED', 'the supervisor is stopping');
    const children = this.#options.specs.filter((spec) => spec.role === role).map((spec) => this.#spawn(spec));
    await Promise.all(children.map((child) => this.#becomesReady(child)));
    for (const child of children) void this.#watch(child);
  }

  /** Starts every node of a role and watches over it, however long it takes to serve. Resolves when all have served. */
  async startPatiently(role: DevNode['role']): Promise<void> {
    const children = this.#options.specs.filter((spec) => spec.role === role).map((spec) => this.#spawn(spec));
    for (const child of children) void this.#watch(child);
    const isServing = (): boolean => this.serving(role).length === children.length;
    while (!isServing() && !this.#stopping.signal.aborted) await sleep(this.#options.clock, LOOK_EVERY_MS, this.#stopping.signal);
  }

  /** Those that serve now, in the order of the specs. */
  serving(role: DevNode['role']): Child[] {
    return [...this.#children.values()].filter((child) => child.spec.role === role && child.isServing);
  }

  /** Lets the AllocSvrs release their sections while the stores still serve, then stops the stores. Never rejects. */
  async stop(): Promise<void> {
    this.#stopping.abort();
    await this.#stopRole('alloc');
    await this.#stopRole('store');
  }

  /** Kills everything at once. Loses nothing that was acknowledged. */
  cut(): void {
    this.#stopping.abort();
    for (const child of this.#children.values()) child.kill();
  }

  #spawn(spec: ChildSpec): Child {
    const { program, random, spawn } = this.#options;
    // Fixed here, so that whoever sees it end can say which run it was.
    const child = new Child({ spec, program, incarnation: parseIncarnation(random.id128()), spawn });
    this.#children.set(spec.name, child);
    this.#tellPids();
    return child;
  }

  async #becomesReady(child: Child): Promise<void> {
    const timeUp = new AbortController();
    const outcome = await Promise.race([
      child.ready.then(() => 'ready'),
      child.gone,
      sleep(this.#options.clock, READY_LIMIT_MS, timeUp.signal).then(() => `did not serve within ${READY_LIMIT_MS / 1000}s`),
    ]);
    timeUp.abort();
    if (outcome !== 'ready')
      throw new SeqError('UNAVAILABLE', `${child.spec.name} ${outcome}; its last words (${child.spec.logFile}):\n${child.lastWords()}`);
  }

  /** Waits for the end of a child and for the ends of those that follow it. */
  async #watch(first: Child): Promise<void> {
    let child = first;
    for (;;) {
      const startedMs = this.#options.clock.nowMs();
      const how = await child.gone;
      this.#tellPids();
      if (this.#stopping.signal.aborted) return;
      const restartInMs =
        this.#options.restart && !child.isRefused ? this.#backoffMs(child.spec.name, this.#options.clock.nowMs() - startedMs) : undefined;
      this.#options.observe({ type: 'gone', child, how, restartInMs });
      if (restartInMs === undefined) return;
      await sleep(this.#options.clock, restartInMs, this.#stopping.signal);
      // Checked again after the wait: a supervisor that stops starts nothing.
      if (this.#stopping.signal.aborted) return;
      const next = this.#spawn(child.spec);
      void next.ready.then(() => this.#options.observe({ type: 'ready', child: next }));
      child = next;
    }
  }

  #backoffMs(name: string, livedMs: number): number {
    const deaths = livedMs >= STABLE_AFTER_MS ? 0 : (this.#deaths.get(name) ?? 0);
    this.#deaths.set(name, deaths + 1);
    return Math.min(RESTART_MAX_MS, RESTART_MIN_MS * 2 ** Math.min(deaths, 10));
  }

  async #stopRole(role: DevNode['role']): Promise<void> {
    const children = [...this.#children.values()].filter(({ spec }) => spec.role === role);
    for (const child of children) child.stop();
    const timeUp = new AbortController();
    void sleep(this.#options.clock, KILL_AFTER_MS, timeUp.signal).then(() => {
      for (const child of children) child.kill();
    });
    await Promise.all(children.map((child) => child.gone));
    timeUp.abort();
  }

  #tellPids(): void {
    const pids = [...this.#children.values()].map((child) => child.pid).filter((pid) => pid > 0);
    this.#options.onPids(pids);
  }
}

/** How much of the end of a log a failure message may quote, in lines and in characters. */
const QUOTED_LINES_MAX = 8;
const QUOTED_CHARS_MAX = 4_000;

export interface ChildSpec extends DevNode {
  readonly configFile: string;
  /** Undefined: it talks where its supervisor talks. */
  readonly logFile: string | undefined;
  /** Which worker of the config it is, from 1. Absent: the config is its own. */
  readonly worker?: number;
  /** Laid over the environment of its supervisor. */
  readonly env?: Readonly<Record<string, string>>;
}

/** As node:child_process has it; tests look at what it made. */
export type Spawn = (file: string, args: readonly string[], options: SpawnOptions) => ChildProcess;

/** One run of one node's process, spawned directly: no shell or wrapper in between, whose end would say nothing of it. */
export class Child {
  readonly spec: ChildSpec;
  /** Of an AllocSvr: which run of it this is. */
  readonly incarnation: Incarnation;
  /** Settles once it serves; never rejects, and stays open when the process ends before. */
  readonly ready: Promise<void>;
  /** Settles once it is gone, by this process's own wait for it, with a phrase for people: 'was killed by SIGKILL'. Never rejects. */
  readonly gone: Promise<string>;
  readonly #process: ChildProcess;
  #isReady = false;
  #isGone = false;

  /** `program`: the file to run with this very Node. Its output goes to a new log file; the one before is kept. */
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
    const which = worker === undefined ? [] : ['--worker', String(worker)];
    const start = options.spawn ?? spawn;
    this.#process = start(process.execPath, [options.program, 'start', '--config', configFile, ...which], {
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
    this.gone = new Promise((resolve) => {
      const end = (how: string): void => {
        this.#isGone = true;
        resolve(how);
      };
      this.#process.once('exit', (code, signal) => end(signal === null ? `ended with exit code ${code}` : `was killed by ${signal}`));
      // Of a process that runs it only says that a signal or a message did not get through: no word of its end.
      this.#process.on('error', (error) => {
        if (this.#process.pid === undefined) end(`could not be started: ${messageOf(error)}`);
      });
    });
  }

  /** 0 when it could not be started. */
  get pid(): number {
    return this.#process.pid ?? 0;
  }

  /** It said that it serves, and it is still there. */
  get isServing(): boolean {
    return this.#isReady && !this.#isGone;
  }

  /** It ended because it must not run: the cluster removed it. Started again it would say so again. */
  get isRefused(): boolean {
    return this.#process.exitCode === EXIT.unsafe;
  }

  /** Asks it to stop cleanly. A process that is gone already is left alone. */
  stop(): void {
    if (this.#isGone || !this.#process.connected) return;
    const message: StopMessage = { type: 'stop' };
    // When it cannot be told it is about to be gone, or is killed when its time is up.
    this.#process.send(message, () => undefined);
  }

  kill(): void {
    if (!this.#isGone) this.#process.kill('SIGKILL');
  }

  /** The end of its log, for a message about its death. */
  lastWords(): string {
    const { logFile } = this.spec;
    if (logFile === undefined || !existsSync(logFile)) return '';
    const text = readFileSync(logFile, 'utf8').slice(-QUOTED_CHARS_MAX).trimEnd();
    return text.split('\n').slice(-QUOTED_LINES_MAX).join('\n');
  }
}

/** How long the log of a child may become, in bytes, before it is begun anew. The one before it is kept, so a child has at most two of them. */
export const LOG_BYTES_MAX = 4_194_304;

/** A new file for each start, and one old one kept. 'ignore' where none can be made: a child runs without a log, too. */
export function openLog(file: string): number | 'ignore' {
  const opened = unlessRefused(() => {
    if (existsSync(file)) renameSync(file, `${file}.1`);
    // To append: only then does the child go on at the beginning once the file was cut.
    return openSync(file, 'a');
  });
  return opened ?? 'ignore';
}

/**
 * Begins a log anew that has become too long, and keeps what it had as the old one. The child writes on to the very same file, so a line that it writes
 * in that instant may be lost.
 */
export function boundLog(file: string, bytesMax = LOG_BYTES_MAX): void {
  unlessRefused(() => {
    if (statSync(file).size <= bytesMax) return;
    // On a full disk the old lines are what can be spared.
    unlessRefused(() => copyFileSync(file, `${file}.1`));
    truncateSync(file);
  });
}

/** Undefined when the file system refuses, as a full disk does, or a folder that was deleted: no log is worth more than what it tells of. */
export function unlessRefused<Value>(use: () => Value): Value | undefined {
  try {
    return use();
  } catch (error) {
    if (error instanceof Error && 'syscall' in error) return undefined;
    throw error;
  }
}

/** One process of the cluster. */
export interface DevNode {
  readonly name: string;
  readonly role: 'store' | 'alloc';
  /** Counted from 1 within its role; a store's Raft node id. */
  readonly id: number;
}
