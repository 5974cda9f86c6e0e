import { type ChildProcess, fork } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import type { ServerSettings } from './server.ts';

export const SERVER_COUNT = 2;
const ATTEMPTS_MAX = 10;
const RETRY_AFTER_MS = 50;

/** The server processes, behind what a load balancer would do. */
export class Servers {
  readonly #settings: ServerSettings;
  readonly #processes: ChildProcess[] = [];
  readonly #urls: string[] = [];
  #callCount = 0;

  constructor({
    endpoints,
    postgres,
    isPlain,
    hasMark,
  }: Omit<ServerSettings, 'location'> & { postgres: string | undefined }) {
    const location = postgres === undefined ? { folder: mkdtempSync(join(tmpdir(), 'inbox-sync-')) } : { postgres };
    this.#settings = { endpoints, location, isPlain, hasMark };
  }

  /** Starts one after the other, so that they do not race to create the table. */
  async startAll(): Promise<void> {
    for (let index = 0; index < SERVER_COUNT; index++) await this.start(index);
  }

  async start(index: number): Promise<void> {
    const child = fork(new URL('server.ts', import.meta.url));
    this.#processes[index] = child;
    child.send(this.#settings);
    this.#urls[index] = await new Promise<string>((resolve, reject) => {
      child.once('message', resolve).once('exit', () => reject(new Error(`server ${index + 1} did not start`)));
    });
    console.log(`server ${index + 1} listens on ${this.#urls[index]}`);
  }

  async stop(index: number, signal: NodeJS.Signals): Promise<void> {
    const child = this.#processes[index];
    if (child?.kill(signal) === true) await once(child, 'exit');
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (let index = 0; index < SERVER_COUNT; index++) await this.stop(index, 'SIGKILL');
    const { location } = this.#settings;
    if ('folder' in location) rmSync(location.folder, { recursive: true });
  }

  /** Returns `undefined` if the server is not running. */
  pidOf(index: number): number | undefined {
    const child = this.#processes[index];
    return child?.connected === true ? child.pid : undefined;
  }

  /** Returns the URL of each running server in turn. */
  nextUrl(): string {
    const running = this.#urls.filter((_, index) => this.pidOf(index) !== undefined);
    return running[this.#callCount++ % running.length] ?? this.#urls[0] ?? '';
  }

  /** Calls the servers in turn until one succeeds. */
  async call<Value>(act: (url: string) => Promise<Value>, signal: AbortSignal): Promise<Value> {
    const first = this.#callCount++;
    for (let attempt = 1; ; attempt++) {
      try {
        return await act(this.#urls[(first + attempt) % SERVER_COUNT] ?? '');
      } catch (error) {
        if (attempt === ATTEMPTS_MAX) throw error;
        await sleep(RETRY_AFTER_MS, undefined, { signal });
      }
    }
  }
}
