import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { closeSync, mkdirSync, openSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { parseDurationMs } from '../../src/base/duration.ts';
import { pause } from '../harness/until.ts';

/** The default of systemd. */
const RESTART_AFTER = '100ms';
const KILLED = { SERVICE_RESULT: 'signal', EXIT_CODE: 'killed', EXIT_STATUS: 'KILL' };

/** Runs the commands of a unit in the order and with the pauses of systemd, but without its sandbox. */
export class UnitService {
  readonly #unit: string;
  readonly #folder: string;
  readonly #children = new Set<ChildProcess>();
  #main: ChildProcess | undefined;
  #isStopped = false;

  /** `unit` is the text of the unit. `folder` replaces its runtime directory, and gets its log. */
  constructor({ unit, folder }: { readonly unit: string; readonly folder: string }) {
    mkdirSync(folder);
    this.#folder = folder;
    this.#unit = unit.replaceAll('\\\n', '').replace(/(?<=[ =])\/run\/seqsvr[\w-]*/g, folder);
  }

  get pid(): number {
    return this.#main!.pid!;
  }

  async start(): Promise<void> {
    for (const command of this.#valuesOf('ExecStartPre')) await once(this.#spawn(command), 'exit');
    this.#main = this.#spawn(this.#valuesOf('ExecStart')[0]!);
  }

  /** Resolves when the next process has been spawned. The restart also waits for `downUntil`. */
  async crash(downUntil?: Promise<unknown>): Promise<void> {
    process.kill(this.pid, 'SIGKILL');
    await once(this.#main!, 'exit');
    for (const command of this.#valuesOf('ExecStopPost')) await once(this.#spawn(command, KILLED), 'exit');
    await pause(parseDurationMs(this.#valuesOf('RestartSec')[0] ?? RESTART_AFTER));
    await downUntil;
    await this.start();
  }

  async stop(): Promise<void> {
    this.#isStopped = true;
    for (const { pid } of this.#children) process.kill(-pid!, 'SIGKILL');
    await Promise.all([...this.#children].map((child) => once(child, 'exit')));
  }

  #valuesOf(key: string): string[] {
    return [...this.#unit.matchAll(new RegExp(`^${key}=-?(.*)$`, 'gm'))].map(([, value = '']) => value);
  }

  #spawn(command: string, variables: Readonly<Record<string, string>> = {}): ChildProcess {
    if (this.#isStopped) throw new Error('the service has been stopped');
    const log = openSync(join(this.#folder, 'log'), 'a');
    const own = Object.fromEntries(this.#valuesOf('Environment').map((line) => line.split('=')));
    const env = { PATH: `${dirname(process.execPath)}:${process.env['PATH']}`, ...own, ...variables };
    const script = `exec ${command.split('$$').join('$')}`;
    // A session of its own gives each process a fair share of the CPU, as a control group would.
    const child = spawn('/bin/sh', ['-c', script], { env, stdio: ['ignore', log, log], detached: true });
    closeSync(log);
    this.#children.add(child);
    return child.once('exit', () => this.#children.delete(child));
  }
}
