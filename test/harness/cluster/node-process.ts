import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, existsSync, openSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { parseDurationMs } from '../../../src/base/duration.js';
import { IS_WINDOWS } from '../platform.js';
import { projectRoot } from '../project-root.js';
import { until } from '../until.js';

/** What `seqsvr start` and the image run. A supervisor's workers and the image's health check need this path. */
export const MODULES_PROGRAM = join(projectRoot, 'dist', 'src', 'cli', 'main.js');
/** A stage that does not test the modules sets the variable, and starts the bundle, which takes less CPU time. */
export const PROGRAM =
  process.env['SEQSVR_TEST_BUNDLE'] === 'true' ? join(projectRoot, 'dist', 'bundle', 'main.js') : MODULES_PROGRAM;
const READY_LIMIT_MS = 30_000;
/** The wait beyond the stop timeout, at which the process ends itself. */
const EXIT_MARGIN_MS = 5_000;
/** Of the log of a process that ended before it served: there it says why. */
const END_LINES = 3;

/** One node: the same name, config and data over many runs of its process. */
export class NodeProcess {
  readonly name: string;
  /** The main.js that its next run is: this build's, or that of another version. */
  program: string;
  /** The files of its next run: two for a combined process. */
  configFiles: readonly string[];
  readonly #logFolder: string;
  readonly #prefix: readonly string[];
  readonly #env: Readonly<Record<string, string>>;
  #process: ChildProcess | undefined;
  #isReady = false;
  #runCount = 0;

  /** `prefix`: what is put before its command, such as a network namespace; it must replace itself by the program. */
  constructor(options: {
    readonly name: string;
    readonly configFile: string;
    readonly logFolder: string;
    readonly prefix?: readonly string[];
    readonly env?: Readonly<Record<string, string>>;
    /** Absent: this build's. */
    readonly program?: string;
  }) {
    this.name = options.name;
    this.program = options.program ?? PROGRAM;
    this.configFiles = [options.configFile];
    this.#logFolder = options.logFolder;
    this.#prefix = options.prefix ?? [];
    this.#env = options.env ?? {};
  }

  /** Resolves once it says that it serves. Its output goes to a log of this run. */
  async start(): Promise<void> {
    if (this.isRunning) throw new Error(`${this.name} is running already`);
    if (!existsSync(this.program)) throw new Error(`${this.program} is not there; build first: npm run build`);
    this.#runCount++;
    const log = openSync(this.#logFile, 'w');
    const flags = this.configFiles.flatMap((file) => ['--config', file]);
    // A process with a supervisor ends when that one is gone, so that nothing outlives a test run that was killed.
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
   * Sends the signal to this very process and waits until it is gone. Returns its exit code, or the signal that ended
   * it.
   */
  async stop(signal: 'SIGTERM' | 'SIGKILL'): Promise<number | string | null> {
    const child = this.#process;
    if (child === undefined || !this.isRunning) throw new Error(`${this.name} is not running`);
    // On Windows, every signal kills.
    if (signal === 'SIGKILL' || !IS_WINDOWS) child.kill(signal);
    // A store that has a supervisor waits 3 s for its word, so that the AllocSvrs of a group that is stopped go first.
    if (signal === 'SIGTERM' && child.connected) child.send({ type: 'stop' }, () => undefined);
    const byDefault = this.configFiles.length > 1 ? '110s' : '25s';
    const limitMs = parseDurationMs(this.#env['SEQSVR_STOP_TIMEOUT'] ?? byDefault) + EXIT_MARGIN_MS;
    await until(`${this.name} ends on ${signal}`, limitMs, () => !this.isRunning || undefined);
    return child.exitCode ?? child.signalCode;
  }

  get isRunning(): boolean {
    return this.#process?.pid !== undefined && this.#process.exitCode === null && this.#process.signalCode === null;
  }

  /** Of the run that ended last; undefined while it runs, and after a signal. */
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
