import { expect } from 'chai';
import type { Library, LibraryCall } from '../library.ts';

/** Who makes a call inside a transaction: its own client, a second client, or its client for independent work. */
export type Caller = 'same' | 'other' | 'independent';

/**
 * Plays the application and its database in one call of `transaction`, by the line protocol of library.ts.
 *
 * `transaction PARENT CALLER` and `write PARENT CALLER KEY` begin a concurrent call in the work of the call PARENT, or
 * outside any with `-`. The callbacks print `work`, `store SEQ`, `flush`, `commit` or `rollback`, and wait for a reply:
 *
 * - `ok` continues. After `rollback`, `begin` then passes the work's error on.
 * - `fail` throws an error, `rollBack` a RolledBack, and five characters a wrapped error with that SQLSTATE.
 * - Only in `begin`: `retry` runs the work again, `swallow` hides its error, and `wrap` wraps that in another.
 * - Only in the work: `raise:ID` throws the error with which the call ID has ended.
 *
 * A call ends with `ok`, or with `error` and a kind: the callback that failed, `rolledBack`, `hangUp`, `expired`,
 * `lateCommit COUNT` or a code. Our errors add `retryable` or `final`. The visibility check fails for keys `blind/...`.
 */
export class ScriptedTransaction {
  readonly call: LibraryCall;
  readonly #library: Library;

  private constructor(library: Library, call: LibraryCall) {
    this.#library = library;
    this.call = call;
  }

  /** Resolves once the work runs. */
  static async begin(library: Library, parentId = '-', caller: Caller = 'same'): Promise<ScriptedTransaction> {
    const call = library.begin('transaction', parentId, caller);
    await call.expect('work');
    return new ScriptedTransaction(library, call);
  }

  nest(caller?: Caller): Promise<ScriptedTransaction> {
    return ScriptedTransaction.begin(this.#library, this.call.id, caller);
  }

  startWrite(key: string, caller: Caller = 'same'): LibraryCall {
    return this.#library.begin('write', this.call.id, caller, key);
  }

  /** Resolves once `store` runs. */
  async startStore(key: string, caller?: Caller): Promise<LibraryCall> {
    const write = this.startWrite(key, caller);
    expect(await write.take()).to.match(/^store /);
    return write;
  }

  async write(key: string, caller?: Caller): Promise<void> {
    await play(await this.startStore(key, caller), 'ok', 'ok');
  }

  play(...steps: readonly string[]): Promise<void> {
    return play(this.call, ...steps);
  }

  /** Lets the work and the flush succeed. */
  reachCommit(): Promise<void> {
    return this.play('ok', 'flush', 'ok', 'commit');
  }

  async commit(): Promise<void> {
    await this.reachCommit();
    await this.play('ok', 'ok');
  }

  rollBack(): Promise<void> {
    return this.play('fail', 'rollback', 'ok', 'error work');
  }
}

/** The steps are pairs of a reply and the event that must follow it. */
export async function play(call: LibraryCall, ...steps: readonly string[]): Promise<void> {
  for (let at = 0; at < steps.length; at += 2) {
    call.reply(steps[at]!);
    await call.expect(steps[at + 1]!);
  }
}
