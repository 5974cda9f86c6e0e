import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, existsSync, openSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseDurationMs } from '../../../src/base/duration.ts';
import { IS_WINDOWS } from '../platform.ts';
import { projectRoot } from '../project-root.ts';
import { until } from '../until.ts';
import '../compile-cache.ts';

/** The source of `seqsvr` and `seqctl`. */
export const PROGRAM = join(projectRoot, 'src', 'cli', 'main.ts');
const READY_LIMIT_MS = 30_000;
/** A process exits by itself at its stop timeout. stop() waits this much longer for it. */
const EXIT_MARGIN_MS = 5_000;
/** If a process exits before it serves, the error quotes this many of its last log lines, which give the reason. */
const END_LINES = 3;

/** The process of one node. The node keeps its name, config and data across restarts. */
export class NodeProcess {
  readonly name: string;
  /** The main.js that the next start runs, either from this build or from another version. */
  program: string;
  /** The config files for the next start. A combined process has two. */
  configFiles: readonly string[];
  readonly #logFolder: string;
  readonly #prefix: readonly string[];
  readonly #env: Readonly<Record<string, string>>;
  #process: ChildProcess | undefined;
  #isReady = false;
  #runCount = 0;

  /**
   * `prefix` goes before the command, for example to enter a network namespace. It must exec the program, not fork it.
   */
  constructor(options: {
    readonly name: string;
    readonly configFile: string;
    readonly logFolder: string;
    readonly prefix?: readonly string[];
    readonly env?: Readonly<Record<string, string>>;
    /** The default is the source. */
    readonly program?: string;
  }) {
    this.name = options.name;
    this.program = options.program ?? PROGRAM;
    this.configFiles = [options.configFile];
    this.#logFolder = options.logFolder;
    this.#prefix = options.prefix ?? [];
    this.#env = options.env ?? {};
  }

  /** Starts the process, and resolves once it reports that it serves. Each run writes its output to a new log file. */
  async start(): Promise<void> {
    if (this.isRunning) throw new Error(`${this.name} is running already`);
    if (!existsSync(this.program)) throw new Error(`${this.program} is not there`);
    this.#runCount++;
    const log = openSync(this.#logFile, 'w');
    const flags = this.configFiles.flatMap((file) => ['--config', file]);
    if (this.configFiles.length > 1) flags.push('--combined');
    // A supervised process exits when its parent does, so no node outlives a test run that was killed.
    const [command = '', ...args] = [...this.#prefix, process.execPath, this.program, 'start', ...flags];
    const child = spawn(command, args, {
      stdio: ['ignore', log, log, 'ipc'],
      env: { ...process.env, ...this.#env, SEQSVR_SUPERVISED: '1' },
    });
    closeSync(log);
    this.#process = child;
    this.#isReady = false;
    child.on('message', () => {
      this.#isReady = true;
    });
    child.on('error', () => undefined);
    await until(`${this.name} serves`, READY_LIMIT_MS, () => this.#isReady || !this.isRunning || undefined);
    if (!this.isRunning)
      throw new Error(`${this.name} ended with ${child.exitCode ?? child.signalCode}: ${this.lastWords(END_LINES)}`);
  }

  /**
   * Sends the signal to the node's own process and waits until it exits. Returns its exit code, or the signal that
   * ended it.
   */
  async stop(signal: 'SIGTERM' | 'SIGKILL'): Promise<number | string | null> {
    const child = this.#process;
    if (child === undefined || !this.isRunning) throw new Error(`${this.name} is not running`);
    // On Windows, every signal kills.
    if (signal === 'SIGKILL' || !IS_WINDOWS) child.kill(signal);
    // After SIGTERM, a supervised store waits 3 s for this message, so that AllocSvrs stop first when a whole process
    // group is stopped.
    if (signal === 'SIGTERM' && child.connected) child.send({ type: 'stop' }, () => undefined);
    const byDefault = this.configFiles.length > 1 ? '110s' : '25s';
    const limitMs = parseDurationMs(this.#env['SEQSVR_STOP_TIMEOUT'] ?? byDefault) + EXIT_MARGIN_MS;
    await until(`${this.name} ends on ${signal}`, limitMs, () => !this.isRunning || undefined);
    return child.exitCode ?? child.signalCode;
  }

  get isRunning(): boolean {
    return this.#process?.pid !== undefined && this.#process.exitCode === null && this.#process.signalCode === null;
  }

  /** The exit code of the last run. It is undefined while the process runs, and if a signal ended it. */
  get exitCode(): number | undefined {
    return this.#process?.exitCode ?? undefined;
  }

  /** The exit code of the run that ended last, or the signal that ended it. */
  get end(): number | string | undefined {
    return this.#process?.exitCode ?? this.#process?.signalCode ?? undefined;
  }

  get pid(): number | undefined {
    return this.#process?.pid;
  }

  /** The log of its last run. */
  get logFile(): string {
    return this.#logFile;
  }

  /** The end of the log of its last run. */
  lastWords(lines: number): string {
    if (!existsSync(this.#logFile)) return '(no log)';
    return readFileSync(this.#logFile, 'utf8').trimEnd().split('\n').slice(-lines).join('\n');
  }

  get #logFile(): string {
    return join(this.#logFolder, `${this.name}.${this.#runCount}.log`);
  }
}
