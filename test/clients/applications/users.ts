import { messageOf } from '../../../src/base/errors.ts';
import { pause } from '../../harness/until.ts';
import type { Worker } from '../faults.ts';
import type { Application } from '../languages/language.ts';
import { Inbox, type Page, READERS } from './inbox.ts';
import { openStream } from './streams.ts';

const SENDER_COUNT = 12;
/** This many consecutive messages go to one inbox, so that its writes overlap. */
const BURST = 3;
const SLOW_EVERY = 29;
const SPAM_EVERY = 11;
const POLL_EVERY_MS = 500;
const CHECK_EVERY_MS = 50;
const PROGRESS_LIMIT_MS = 60_000;

interface Message {
  readonly id: string;
  readonly body: 'hello' | 'slow' | 'spam';
  readonly inbox: Inbox;
  readonly acknowledge: (seq: bigint) => void;
}

/** Returns the paths of a user's poll without a wait, and of the stream. */
export function pathsOf({ hasEndpoint }: Application, user: number): { poll(resume: string): string; stream: string } {
  if (hasEndpoint) return { poll: (resume) => `/sync/${user}?wait=0&resume=${resume}`, stream: `/sync/${user}` };
  const inbox = `/inboxes/${user}`;
  return { poll: (resume) => `${inbox}/messages?after=${resume || 0}`, stream: `${inbox}/stream?after=0` };
}

/** Reads a page of the library's endpoint, or of an application's own route, which has no `resume` without a feed. */
function parsePage(text: string): Page & { readonly resume: string } {
  const { rows, resume, upTo, messages } = JSON.parse(text);
  return rows === undefined
    ? { upTo, messages, resume: resume ?? upTo }
    : { upTo: /\d+/.exec(resume)![0], messages: rows, resume };
}

/** The senders and readers of one application. The first failure stops them, and is kept in `failure`. */
export class Users {
  readonly senders: readonly Worker[] = Array.from({ length: SENDER_COUNT }, () => this.#newSender());
  readonly counts = { acknowledged: 0, rolledBack: 0, retried: 0 };
  readonly #url: string;
  readonly #application: Application;
  readonly #inboxes: readonly Inbox[];
  readonly #closers: readonly (() => void)[];
  #messageCount = 0;
  #lastError = 'none';
  #isStopped = false;
  #failure: string | undefined;

  constructor(options: { url: string; application: Application; users: readonly number[] }) {
    this.#url = options.url;
    this.#application = options.application;
    this.#inboxes = options.users.map((user) => new Inbox(user));
    this.#closers = this.#inboxes.map((inbox) => this.#stream(inbox));
    for (const inbox of this.#inboxes) void this.#guard(() => this.#poll(inbox));
  }

  get failure(): string | undefined {
    return this.#failure;
  }

  /** Waits until the senders have got this many further acknowledgements. */
  async untilAcknowledged(count: number): Promise<void> {
    const goal = this.counts.acknowledged + count;
    while (!this.#isStopped && this.counts.acknowledged < goal) {
      const before = this.counts.acknowledged;
      if (!(await this.#waitFor(() => this.counts.acknowledged > before))) this.fail('no send was acknowledged');
    }
  }

  /** Checks that every reader gets every acknowledged record. The senders must be at rest. */
  checkReaders(): Promise<void> {
    return this.#guard(async () => {
      if (!(await this.#waitFor(() => this.#inboxes.every((inbox) => inbox.hasCaughtUp('polling')))))
        throw new Error('the sync endpoint did not reach the acknowledged numbers');
      // The numbers are stable, so a stream that is still behind after this wait is deaf.
      await this.#waitFor(() => this.#inboxes.every((inbox) => inbox.hasCaughtUp('streaming')));
      for (const inbox of this.#inboxes) for (const reader of READERS) inbox.checkComplete(reader);
    });
  }

  fail(cause: unknown): void {
    if (this.#isStopped) return;
    this.#failure = `${messageOf(cause)} (last failed request: ${this.#lastError})`;
    this.stop();
  }

  stop(): void {
    this.#isStopped = true;
    for (const close of this.#closers) close();
  }

  /** A sender repeats its message under the same id until it is acknowledged or rejected. */
  #newSender(): Worker {
    let pending: Message | undefined;
    return {
      step: async () => {
        if (this.#isStopped) return true;
        const message = (pending ??= this.#newMessage());
        await this.#guard(async () => {
          const outcome = await this.#send(message);
          this.counts[outcome] += 1;
          if (outcome !== 'retried') pending = undefined;
        });
        return pending === undefined;
      },
    };
  }

  #newMessage(): Message {
    const count = (this.#messageCount += 1);
    const at = Math.floor(count / BURST) % this.#inboxes.length;
    const [id, inbox] = [`message-${count}`, this.#inboxes[at]!];
    // A rollback may hold readers for the write timeout, which would hide an early settle. Half the inboxes have none.
    const isSpam = count % SPAM_EVERY === 0 && at % 2 === 0;
    const body = count % SLOW_EVERY === 0 ? 'slow' : 'hello';
    return { id, body: isSpam ? 'spam' : body, inbox, acknowledge: inbox.begin(id) };
  }

  async #send({ id, body, inbox, acknowledge }: Message): Promise<keyof Users['counts']> {
    const reply = await this.#request(`/inboxes/${inbox.user}/messages`, {
      method: 'POST',
      headers: { 'content-type': 'application/json' },
      body: JSON.stringify({ id, body }),
    });
    if (reply === undefined) return 'retried';
    if (!reply.isOk) return body === 'spam' ? 'rolledBack' : 'retried';
    if (body === 'spam') throw new Error(`${id} was acknowledged, although it is spam`);
    acknowledge(BigInt(JSON.parse(reply.text).seq));
    return 'acknowledged';
  }

  async #poll(inbox: Inbox): Promise<void> {
    for (let resume = ''; !this.#isStopped;) {
      const reply = await this.#request(pathsOf(this.#application, inbox.user).poll(resume));
      const page = reply?.isOk ? parsePage(reply.text) : undefined;
      if (page !== undefined) inbox.receive('polling', page);
      resume = page?.resume ?? resume;
      await pause(POLL_EVERY_MS);
    }
  }

  #stream(inbox: Inbox): () => void {
    return openStream(this.#url + pathsOf(this.#application, inbox.user).stream, {
      onText: (text) => void this.#guard(async () => inbox.receive('streaming', parsePage(text))),
      onEnd: (cause) => this.fail(`the stream of inbox ${inbox.user} ended: ${messageOf(cause)}`),
    });
  }

  /** Returns undefined after a server error or a lost connection. Throws if the application hangs. */
  async #request(path: string, init: RequestInit = {}): Promise<{ isOk: boolean; text: string } | undefined> {
    const signal = AbortSignal.timeout(PROGRESS_LIMIT_MS);
    try {
      const response = await fetch(`${this.#url}${path}`, { ...init, signal });
      const text = await response.text();
      if (!response.ok) this.#lastError = `${path}: ${response.status} ${text.slice(0, 200)}`;
      return response.status < 500 ? { isOk: response.ok, text } : undefined;
    } catch (cause) {
      if (signal.aborted) throw new Error(`${path} got no answer within ${PROGRESS_LIMIT_MS} ms`, { cause });
      this.#lastError = `${path}: ${messageOf(cause)}`;
      return undefined;
    }
  }

  async #waitFor(condition: () => boolean): Promise<boolean> {
    const endMs = performance.now() + PROGRESS_LIMIT_MS;
    while (!condition() && !this.#isStopped && performance.now() < endMs) await pause(CHECK_EVERY_MS);
    return condition();
  }

  #guard(work: () => Promise<void>): Promise<void> {
    return work().catch((error: unknown) => this.fail(error));
  }
}
