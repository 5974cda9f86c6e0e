import { expect } from 'chai';
import type { Command, Env } from '../harness/processes/run.ts';
import { until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { Program } from '../harness/processes/program.ts';

/** Far above a step on a busy machine, and far below the 12 s for which an open reservation holds its readers. */
export const PROMPT_MS = 6_000;

type Verb =
  'next' | 'write' | 'follow' | 'followEarly' | 'transaction' | 'feed' | 'sync' | 'syncMany' | 'present' | 'close';
type Word = string | number | bigint;

/**
 * One of the libraries in `clients`, in a process of its own language. Each line of its input and output begins with
 * the id of a call, and calls run concurrently. A name of digits is a uid. `SEQSVR_NODES` replaces the URL's address.
 * `SEQSVR_CLUSTER` sets the option `cluster`.
 *
 * - `next NAME`, `write NAME...` and `follow|followEarly NAME CURSOR` begin a call. `hangUp` makes its caller leave.
 * - A callback prints `store SEQ...` or `read AFTER UPTO SHOWUPTO`, and waits for `reply ok|rollBack|fail`.
 * - A call ends with `ok SEQ...`, or with `error` and `rolledBack`, `late`, `cursorAhead` or a message.
 */
export class Library extends Program {
  readonly #calls = new Map<string, LibraryCall>();

  constructor(command: Command, url: string, env: Env = {}) {
    super(command, { ...env, SEQSVR_URL: url });
    void this.#dispatch();
  }

  begin(verb: Verb, ...args: readonly Word[]): LibraryCall {
    const id = String(this.#calls.size);
    const call = new LibraryCall(id, (line) => this.write(`${id} ${line}`));
    this.#calls.set(id, call);
    this.write([id, verb, ...args].join(' '));
    return call;
  }

  /** Commits a record each time that it is asked to, and returns its first number. */
  async commit(name: Word, limitMs = PROMPT_MS): Promise<bigint> {
    const write = this.begin('write', name);
    for (;;) {
      const line = await write.take(limitMs);
      const [event, seq = ''] = line.split(' ');
      if (event === 'ok') return BigInt(seq);
      expect(event, line).to.equal('store');
      write.reply('ok');
    }
  }

  /** The present readers go on, but need no more replies. Unanswered reads would occupy all threads of a follower. */
  answerReadsAutomatically(): void {
    for (const call of this.#calls.values()) call.answerReadsAutomatically();
  }

  async #dispatch(): Promise<void> {
    for await (const line of this.lines) {
      const [id = '', ...words] = line.split(' ');
      this.#calls.get(id)?.receive(words.join(' '));
    }
  }
}

export class LibraryCall {
  readonly id: string;
  /** What it has printed, and the test has not taken yet. */
  readonly events: string[] = [];
  readonly #send: (line: string) => void;
  #answersReads = false;

  constructor(id: string, send: (line: string) => void) {
    this.id = id;
    this.#send = send;
  }

  receive(event: string): void {
    if (this.#answersReads && event.startsWith('read ')) this.reply('ok');
    else this.events.push(event);
  }

  answerReadsAutomatically(): void {
    this.#answersReads = true;
    for (const event of this.events.splice(0)) this.receive(event);
  }

  take(limitMs = PROMPT_MS): Promise<string> {
    return until('the call prints its next event', limitMs, () => this.events.shift());
  }

  /** Checks the next event, and replies if it is a callback. */
  async expect(event: string, reply?: 'ok' | 'rollBack' | 'fail', limitMs?: number): Promise<void> {
    expect(await this.take(limitMs)).to.equal(event);
    if (reply !== undefined) this.reply(reply);
  }

  /** Reads adjacent ranges from `cursor` until `seq` is stable, and returns the new cursor. */
  async readUpTo(cursor: bigint, seq: bigint, limitMs = PROMPT_MS): Promise<bigint> {
    while (cursor < seq) {
      const [event, after = '', upTo = ''] = (await this.take(limitMs)).split(' ');
      expect(event, `${after} ${upTo}`).to.equal('read');
      expect(after, violation('a range does not begin at the cursor')).to.equal(String(cursor));
      cursor = BigInt(upTo);
      this.reply('ok');
    }
    return cursor;
  }

  reply(outcome: string): void {
    this.#send(`reply ${outcome}`);
  }

  hangUp(): void {
    this.#send('hangUp');
  }
}
