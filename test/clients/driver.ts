import { Program } from '../harness/processes/program.ts';

/** An error that the library gave to its caller. */
export class LibraryError extends Error {
  override readonly name = 'LibraryError';
}

/**
 * One Redis library, in a process of its own language. The process reads a request from each line of its input, runs it
 * by the library's usual method, and prints `ok` and the flattened reply, or `error` and a message. All checks are made
 * on this side.
 *
 * - `connect URL default|resp2` replaces the client, and sends `ECHO connected`.
 * - `incr KEY`, `incrby KEY COUNT` and `get KEY` send one command.
 * - `pipeline KEY...` and `multi KEY...` send an INCR for each key.
 * - `call COMMAND ARGUMENT...` sends a command that the library does not know.
 * - `subscribe CHANNEL` uses its pub/sub API, `message` waits for a channel and a text, and `unsubscribe` ends it.
 */
export class Driver extends Program {
  async connect(url: string, protocol: 'default' | 'resp2' = 'default'): Promise<void> {
    await this.#request(['connect', url, protocol]);
  }

  async incr(key: string, count?: number): Promise<bigint> {
    const [word = ''] = await this.#request(count === undefined ? ['incr', key] : ['incrby', key, count]);
    return BigInt(word);
  }

  async incrAll(kind: 'pipeline' | 'multi', keys: readonly string[]): Promise<bigint[]> {
    const words = await this.#request([kind, ...keys]);
    if (words.length !== keys.length) throw new Error(`${keys.length} commands got ${words.length} replies`);
    return words.map(BigInt);
  }

  get(key: string): Promise<string[]> {
    return this.#request(['get', key]);
  }

  call(...words: readonly (string | number | bigint)[]): Promise<string[]> {
    return this.#request(['call', ...words]);
  }

  async subscribe(channel: string): Promise<void> {
    await this.#request(['subscribe', channel]);
  }

  message(): Promise<string[]> {
    return this.#request(['message']);
  }

  async unsubscribe(): Promise<void> {
    await this.#request(['unsubscribe']);
  }

  async #request(words: readonly (string | number | bigint)[]): Promise<string[]> {
    this.write(words.join(' '));
    const [status, ...reply] = (await this.read()).trimEnd().split(' ');
    if (status !== 'ok') throw new LibraryError(reply.join(' '));
    return reply;
  }
}
