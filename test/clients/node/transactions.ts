// Runs the calls of ../transactions/driver.ts with the Node client.
import { AsyncLocalStorage } from 'node:async_hooks';
import { createInterface } from 'node:readline';
import { messageOf } from '../../../src/base/errors.ts';
import { Expired, LateCommit, RolledBack, SeqClient, SeqError } from '../../../src/client/client.ts';

const endpoints = [process.env['SEQSVR_ENDPOINTS']!];
const client = SeqClient.lazy({
  endpoints,
  isVisible: async ({ key }) => !key?.startsWith('blind/') || Promise.reject(new Error('check')),
});
const other = SeqClient.lazy({ endpoints });
const calls = new Map<string, Call>();

class Call {
  readonly #id: string;
  onReply: ((reply: string) => void) | undefined;
  inWork: ((run: () => void) => void) | undefined;
  error: unknown;

  constructor(id: string) {
    this.#id = id;
  }

  async run(verb: string, [caller, key = '']: readonly string[]): Promise<void> {
    const [own, options] = [caller === 'other' ? other : client, { independent: caller === 'independent' }];
    const work = (): Promise<string> => {
      this.inWork = AsyncLocalStorage.snapshot();
      return this.#ask('work');
    };
    try {
      if (verb === 'write') await own.key(key).write((seq) => this.#ask('store', String(seq)), options);
      else await own.transaction((run) => this.#begin(run), work, options);
      console.log(this.#id, 'ok');
    } catch (error) {
      this.error = error;
      console.log(this.#id, 'error', kindOf(error));
    }
  }

  flush(): Promise<string> {
    return this.#ask('flush');
  }

  async #begin(run: (tx: Call) => Promise<unknown>): Promise<void> {
    const [end] = await Promise.allSettled([run(this)]);
    const reply = await this.#ask(end.status === 'fulfilled' ? 'commit' : 'rollback');
    if (reply === 'retry') return this.#begin(run);
    if (end.status === 'fulfilled' || reply === 'swallow') return;
    throw reply === 'wrap' ? new Error('rollback', { cause: end.reason }) : end.reason;
  }

  async #ask(event: string, ...values: string[]): Promise<string> {
    console.log(this.#id, event, ...values);
    const reply = await new Promise<string>((resolve) => (this.onReply = resolve));
    if (reply === 'fail') throw new Error(event);
    if (reply === 'hangUp') throw new DOMException('hangUp', 'AbortError');
    if (reply === 'rollBack') throw new RolledBack(new Error('rolledBack'));
    if (reply.startsWith('40')) throw new Error(event, { cause: { code: reply } });
    if (reply.startsWith('raise:')) throw calls.get(reply.slice('raise:'.length))!.error;
    return reply;
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const [id = '', verb = '', first = verb, ...rest] = line.split(' ');
  if (calls.has(id)) calls.get(id)!.onReply?.(first);
  else {
    const call = new Call(id);
    const inParent = calls.get(first)?.inWork ?? queueMicrotask;
    calls.set(id, call);
    inParent(() => void call.run(verb, rest));
  }
}

function kindOf(error: unknown): string {
  if (!SeqError.is(error)) return messageOf(error);
  const { code, retryable } = error;
  const kind = LateCommit.is(error) ? `lateCommit ${error.late.length}` : Expired.is(error) ? 'expired' : code;
  return `${kind} ${retryable ? 'retryable' : 'final'}`;
}
