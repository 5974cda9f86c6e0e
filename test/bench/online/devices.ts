import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createInterface } from 'node:readline';
import type { Command } from '../../harness/processes/run.ts';
import { until } from '../../harness/until.ts';

const CLIENT_COUNT = 100;
const ANSWER_LIMIT_MS = 120_000;

interface DevicesOptions {
  readonly addresses: readonly string[];
  readonly deviceCount: number;
  readonly devicesPerInbox: number;
  readonly onRange: (device: number, range: { readonly after: number; readonly showUpTo: number }) => void;
}

/**
 * An application whose devices each follow an inbox early. Its arguments are the addresses, and the numbers of clients,
 * devices and devices of an inbox. It prints `DEVICE AFTER SHOW_UP_TO` for each range. After an input line N, which it
 * answers with `ok`, it does that only for every Nth inbox.
 */
export class Devices {
  readonly #process;
  readonly #exited: Promise<unknown>;
  #hasAnswered = false;

  constructor([program, ...args]: Command, { addresses, deviceCount, devicesPerInbox, onRange }: DevicesOptions) {
    const settings = [addresses, CLIENT_COUNT, deviceCount, devicesPerInbox].map(String);
    this.#process = spawn(program, [...args, ...settings], { stdio: ['pipe', 'pipe', 'inherit'] });
    this.#exited = once(this.#process, 'exit');
    createInterface(this.#process.stdout).on('line', (line) => {
      const [device = 0, after = 0, showUpTo = 0] = line.split(' ').map(Number);
      if (line === 'ok') this.#hasAnswered = true;
      else onRange(device, { after, showUpTo });
    });
  }

  get pid(): number {
    return this.#process.pid ?? 0;
  }

  async reportEvery(stride: number): Promise<void> {
    if (this.#process.exitCode !== null) throw new Error(`the application ended with ${this.#process.exitCode}`);
    this.#hasAnswered = false;
    this.#process.stdin.write(`${stride}\n`);
    await until('the application answers', ANSWER_LIMIT_MS, () => this.#hasAnswered || undefined);
  }

  async stop(): Promise<void> {
    this.#process.kill('SIGKILL');
    await this.#exited;
  }
}
