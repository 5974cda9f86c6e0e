import { type ChildProcessWithoutNullStreams, spawn } from 'node:child_process';
import { createInterface } from 'node:readline';
import type { Command, Env } from './run.ts';

const LINE_LIMIT_MS = 60_000;
const ERROR_CHARS_KEPT = 3_000;

/** A child process that is driven by lines of text. */
export class Program {
  readonly #child: ChildProcessWithoutNullStreams;
  readonly #lines: AsyncIterator<string>;
  readonly #exit: Promise<number | null>;
  #errorText = '';

  constructor([program, ...args]: Command, env: Env) {
    const child = spawn(program, args, { env: { ...process.env, ...env } });
    const note = (text: unknown): void =>
      void (this.#errorText = `${this.#errorText}${String(text)}`.slice(-ERROR_CHARS_KEPT));
    child.on('error', note).stdin.on('error', note);
    child.stderr.on('data', note);
    this.#child = child;
    this.#lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    this.#exit = new Promise((resolve) => child.once('close', resolve));
  }

  get pid(): number {
    return this.#child.pid!;
  }

  /** The end of its standard error. */
  get errorText(): string {
    return this.#errorText;
  }

  /** The lines of the program's output. Unlike read(), this has no time limit. */
  get lines(): AsyncIterable<string> {
    return { [Symbol.asyncIterator]: () => this.#lines };
  }

  write(line: string): void {
    this.#child.stdin.write(`${line}\n`);
  }

  /**
   * Returns the next output line. Throws if the program exits first, and kills it if it prints nothing for `limitMs`.
   */
  async read(limitMs = LINE_LIMIT_MS): Promise<string> {
    const line = await this.#limited(this.#lines.next(), limitMs);
    if (line.done !== true) return line.value;
    const end = (await this.#exit) ?? `a kill after ${limitMs} ms of silence`;
    throw new Error(`${this.#child.spawnfile} ended with ${end}: ${this.#errorText}`);
  }

  /** Closes its input, and returns its exit code. */
  end(): Promise<number | null> {
    this.#child.stdin.end();
    return this.#limited(this.#exit);
  }

  async kill(): Promise<void> {
    this.#child.kill('SIGKILL');
    await this.#exit;
  }

  #limited<Value>(promise: Promise<Value>, limitMs = LINE_LIMIT_MS): Promise<Value> {
    const timer = setTimeout(() => this.#child.kill('SIGKILL'), limitMs);
    return promise.finally(() => clearTimeout(timer));
  }
}
