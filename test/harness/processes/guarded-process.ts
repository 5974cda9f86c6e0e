import { type ChildProcess, spawn } from 'node:child_process';
import { closeSync, openSync, readFileSync } from 'node:fs';
import { until } from '../until.ts';

const EXIT_LIMIT_MS = 20_000;
const LOG_LINES_SHOWN = 20;

export interface GuardedOptions {
  readonly program: string;
  readonly args: readonly string[];
  /** The file that receives the server's stdout and stderr. */
  readonly logFile: string;
  readonly env?: Readonly<Record<string, string>>;
  /** The user and group that run the server. The default is those of this process. */
  readonly owner?: { readonly uid: number; readonly gid: number } | undefined;
  /** The signal that stops the server. The default is KILL. */
  readonly signal?: 'KILL' | 'QUIT' | 'TERM';
}

/**
 * Runs a server that would not exit with its parent by itself. A wrapper shell stops the server when the shell's stdin
 * closes, which happens however this process dies. Both run in their own process group, so that Ctrl-C in the terminal
 * does not stop them before this process has handled it.
 */
export class GuardedProcess {
  readonly #shell: ChildProcess;
  readonly #logFile: string;

  constructor(options: GuardedOptions) {
    const { program, args, logFile, env = {}, owner, signal = 'KILL' } = options;
    const log = openSync(logFile, 'w');
    const script = `"$@" & child=$!; read -r _; kill -${signal} "$child"; wait "$child"`;
    this.#shell = spawn('/bin/sh', ['-c', script, 'sh', program, ...args], {
      detached: true,
      stdio: ['pipe', log, log],
      env: { ...process.env, ...env },
      ...owner,
    });
    closeSync(log);
    this.#logFile = logFile;
  }

  /** The pid of the wrapper shell, whose only child is the server. */
  get pid(): number {
    return this.#shell.pid ?? 0;
  }

  /** Returns the end of the server's log, for example to explain why it did not start. */
  lastWords(): string {
    return readFileSync(this.#logFile, 'utf8').trimEnd().split('\n').slice(-LOG_LINES_SHOWN).join('\n');
  }

  async stop(): Promise<void> {
    const shell = this.#shell;
    shell.stdin?.destroy();
    await until(
      `what process ${shell.pid} started ends`,
      EXIT_LIMIT_MS,
      () => shell.exitCode !== null || shell.signalCode !== null || undefined,
    );
  }
}
