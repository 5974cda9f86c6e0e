import { type ChildProcess, execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { projectRoot } from '../harness/project-root.ts';

/** Mocha cannot interrupt a synchronous command, so each has a limit of its own. */
export const COMMAND_OPTIONS = { encoding: 'utf8', stdio: 'pipe', timeout: 360_000 } as const;

interface GuestOptions {
  /** A process in the network namespace that has the bridge. */
  readonly networkPid: string;
  /** The script in this folder that starts the guest, and its arguments. */
  readonly command: readonly [string, ...string[]];
  /** Makes that script kill the guest. It is also sent if the tests die. */
  readonly killSignal: NodeJS.Signals;
}

/** A machine or a container: a tree of processes in namespaces of its own. Its mounts end with it. */
export class Guest {
  /** Everything that it has printed. */
  log = '';
  readonly #child: ChildProcess;
  readonly #closed: Promise<unknown>;
  readonly #killSignal: NodeJS.Signals;

  constructor({ networkPid, command: [script, ...args], killSignal }: GuestOptions) {
    const launcher = ['--target', networkPid, '--net', 'unshare', '--mount', 'setpriv', '--pdeathsig', killSignal];
    this.#child = spawn('nsenter', [...launcher, 'sh', join(projectRoot, 'test/machines', script), ...args]);
    this.#closed = once(this.#child, 'close');
    this.#killSignal = killSignal;
    for (const stream of [this.#child.stdout, this.#child.stderr])
      stream?.on('data', (chunk: Buffer) => (this.log += chunk.toString()));
  }

  get exitCode(): number | undefined {
    return this.#child.exitCode ?? undefined;
  }

  /** The host's id of the guest's process 1. Throws until that process has left the host's root directory. */
  get pid(): string {
    let pid = String(this.#child.pid);
    while (this.exitCode === undefined && pid !== '') {
      const status = readFileSync(`/proc/${pid}/status`, 'utf8');
      if (/^NSpid:.*\d\s+1$/m.test(status) && /^Name:\s+(systemd|node.*|MainThread)$/m.test(status)) return pid;
      pid = readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8').split(' ')[0]!;
    }
    throw new Error(`the guest is not running: ${this.log}`);
  }

  /** Runs a program inside and returns its output. Throws, with its stderr, for an exit code that is not 0. */
  protected enter(program: readonly string[]): string {
    const spaces = ['--mount', '--net', '--uts', '--ipc', '--pid', '--root', '--wd'];
    return execFileSync('nsenter', ['--target', this.pid, ...spaces, ...program], COMMAND_OPTIONS).trim();
  }

  async close(): Promise<void> {
    this.#child.kill(this.#killSignal);
    await this.#closed;
  }
}
