import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdtempSync, openSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { run } from '../harness/processes/run.ts';
import { projectRoot } from '../harness/project-root.ts';
import { until } from '../harness/until.ts';

/** Runs one of Wine's programs. `.ci/install` puts it there. */
export const WINE = join(projectRoot, 'node_modules/.cache/wine/run');
export const STEP_LIMIT_MS = 600_000;
/** Below the drive C:. */
export const CHECKOUT = 'Zoë Müller/my projects';

/** A new Windows environment with Node, npm and an unbuilt copy of the project. */
export class Wine {
  readonly #prefix = mkdtempSync(join(tmpdir(), 'seqsvr-wine-'));
  readonly checkout = join(this.#prefix, 'drive_c', CHECKOUT);
  readonly #env = {
    HOME: this.#prefix,
    XDG_RUNTIME_DIR: this.#prefix,
    LC_ALL: 'C.UTF-8',
    WINEPREFIX: this.#prefix,
    WINEPATH: 'C:\\node',
    WINEDEBUG: '-all',
    WINEDLLOVERRIDES: 'mscoree,mshtml=',
    npm_config_cache: 'C:\\npm-cache',
    npm_config_offline: 'true',
  };
  #startCount = 0;

  async install(): Promise<void> {
    await this.#runServer(`--persistent=${STEP_LIMIT_MS / 1000}`);
    await this.start(['winecfg', '-v', 'win10'], this.#prefix).output();
    await run(['sh', 'test/platforms/fill-drive.sh', join(this.#prefix, 'drive_c'), this.checkout]);
  }

  start(command: readonly string[], cwd = this.checkout): WindowsProgram {
    // Under Wine, Node cannot write to a pipe of Linux.
    const logFile = join(this.#prefix, `${++this.#startCount}.log`);
    const log = openSync(logFile, 'a');
    const child = spawn(WINE, ['wine64', ...command], {
      cwd,
      env: this.#env,
      detached: true,
      stdio: ['ignore', log, log],
    });
    closeSync(log);
    return new WindowsProgram(child, logFile);
  }

  /** Ends the programs of this environment, and no others. */
  async remove(): Promise<void> {
    for (const flag of ['--kill', '--wait']) await this.#runServer(flag);
    rmSync(this.#prefix, { recursive: true });
  }

  async #runServer(flag: string): Promise<void> {
    await once(spawn(WINE, ['wineserver', flag], { cwd: this.#prefix, env: this.#env, stdio: 'ignore' }), 'exit');
  }
}

export class WindowsProgram {
  readonly #child: ChildProcess;
  readonly #logFile: string;

  constructor(child: ChildProcess, logFile: string) {
    this.#child = child;
    this.#logFile = logFile;
  }

  /** Waits for the end. Rejects unless the program has this exit code. */
  async output(expectedCode = 0): Promise<string> {
    const code = await until('the program ends', STEP_LIMIT_MS, () => this.#end);
    if (code !== expectedCode) throw new Error(`${this.#child.spawnargs.join(' ')} ended with ${code}: ${this.#text}`);
    return this.#text;
  }

  /** Resolves with the output so far once it contains `words`. Rejects if the program ends first. */
  async prints(words: string): Promise<string> {
    await until(`the program prints ${words}`, STEP_LIMIT_MS, () => this.#text.includes(words) || this.#end);
    if (!this.#text.includes(words)) throw new Error(`the program ended with ${this.#end}: ${this.#text}`);
    return this.#text;
  }

  /** Wine delivers SIGINT as the console's Ctrl-C. */
  async pressCtrlC(): Promise<void> {
    process.kill(-this.#child.pid!, 'SIGINT');
    await until('the program ends', STEP_LIMIT_MS, () => this.#end);
  }

  get #end(): number | string | undefined {
    return this.#child.exitCode ?? this.#child.signalCode ?? undefined;
  }

  get #text(): string {
    return readFileSync(this.#logFile, 'utf8').trim();
  }
}
