import { type ChildProcess, execFile, spawn } from 'node:child_process';
import { freeBasePort } from '../ports.ts';
import { until } from '../until.ts';
import { PROGRAM } from './node-process.ts';

/** How far each port of `serve` lies above its --port. */
export const SERVE_OFFSETS = { store: 1, redis: 8, admin: 9, http: 10, peers: 11, alloc: 21 } as const;
const LIMIT_MS = 40_000;

export function freeServePort(): Promise<number> {
  return freeBasePort(Object.values(SERVE_OFFSETS));
}

export interface ServedOptions {
  readonly env?: Readonly<Record<string, string>>;
  /** Words to put before the command, for example to enter a network namespace. */
  readonly prefix?: readonly string[];
  /** The main.js of a release, instead of this build's. */
  readonly program?: string;
  /** Leaves a `serve` on an empty directory waiting. By default, its cluster is created as an operator would. */
  readonly staysEmpty?: boolean;
}

/** A server command without a terminal or a supervisor, as a container or a service manager runs it. */
export class ServedNode {
  readonly #child: ChildProcess;
  #end: number | string | undefined;
  stdout = '';
  stderr = '';

  constructor(args: readonly string[], { env = {}, prefix = [], program = PROGRAM, staysEmpty }: ServedOptions = {}) {
    const [command = '', ...rest] = [...prefix, process.execPath, program, ...args];
    this.#child = spawn(command, rest, { stdio: ['ignore', 'pipe', 'pipe'], env: { ...process.env, ...env } });
    this.#child.stdout?.setEncoding('utf8').on('data', (text: string) => (this.stdout += text));
    this.#child.stderr?.setEncoding('utf8').on('data', (text: string) => (this.stderr += text));
    this.#child.once('close', (code, signal) => (this.#end = code ?? signal ?? undefined));
    if (args[0] === 'serve' && !staysEmpty) this.#createWhenAsked([...prefix, process.execPath, program]);
  }

  #createWhenAsked([command = '', ...words]: readonly string[]): void {
    const onLog = (): void => {
      const line = /^.*"event":"noCluster".*\n/m.exec(this.stderr)?.[0];
      if (line === undefined) return;
      this.#child.stderr?.off('data', onLog);
      const { address } = JSON.parse(line.slice(line.indexOf('{'))) as { address: string };
      const args = [...words, 'cluster', 'create', '--yes', '--endpoints', address];
      const seqctl = execFile(command, args, (error) => (this.stderr += error ? `${error.message}\n` : ''));
      this.#child.once('close', () => seqctl.kill('SIGKILL'));
    };
    this.#child.stderr?.on('data', onLog);
  }

  get pid(): number {
    return this.#child.pid!;
  }

  /** Waits for a log line. Throws with the log if the process ends without it. */
  async logged(event: string): Promise<Record<string, string>> {
    const find = () => this.stderr.split('\n').find((line) => line.includes(`"event":"${event}"`));
    await until(`the log has ${event}`, LIMIT_MS, () => find() ?? this.#end);
    const line = find();
    if (line === undefined) throw new Error(`ended with ${this.#end} before ${event}:\n${this.stderr}`);
    return JSON.parse(line) as Record<string, string>;
  }

  /** Resolves with the exit code, or the signal that ended the process. */
  ended(): Promise<number | string> {
    return until('the process ends', LIMIT_MS, () => this.#end);
  }

  stop(signal: NodeJS.Signals = 'SIGTERM'): Promise<number | string> {
    this.#child.kill(signal);
    return this.ended();
  }
}
