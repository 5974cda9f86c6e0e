import { violation } from '../../harness/violation.ts';

/** What the sync endpoint returns and a stream pushes. */
export interface Page {
  readonly upTo: string;
  readonly messages: readonly { readonly id: string; readonly seq: string; readonly body: string }[];
}

export const READERS = ['streaming', 'polling'] as const;
type Reader = (typeof READERS)[number];

/** Compares what an application acknowledged for one user with what it delivered. Methods throw at a difference. */
export class Inbox {
  readonly user: number;
  readonly #acknowledged = new Map<string, bigint>();
  readonly #idsBySeq = new Map<bigint, string>();
  readonly #cursors = { streaming: 0n, polling: 0n };
  readonly #delivered = { streaming: new Set<string>(), polling: new Set<string>() };
  #highest = 0n;

  constructor(user: number) {
    this.user = user;
  }

  hasCaughtUp(reader: Reader): boolean {
    return this.#cursors[reader] >= this.#highest;
  }

  /** Call it before a message is first sent. Returns the function that records its acknowledgement. */
  begin(id: string): (seq: bigint) => void {
    const floor = this.#highest;
    return (seq) => {
      if (seq <= floor) this.#violate(`${id} got ${seq}, although it was sent after ${floor} was acknowledged`);
      this.#claim(seq, id);
      this.#acknowledged.set(id, seq);
      if (seq > this.#highest) this.#highest = seq;
    };
  }

  receive(reader: Reader, { upTo, messages }: Page): void {
    const cursor = this.#cursors[reader];
    let last = cursor;
    for (const { id, seq, body } of messages) {
      if (BigInt(seq) <= last) this.#violate(`the ${reader} reader got ${seq} after ${last}`);
      if (body.includes('spam')) throw new Error(`the ${reader} reader got ${id}, which was to be rolled back`);
      last = BigInt(seq);
      this.#claim(last, id);
      // An early record must come again when the cursor passes it.
      if (last <= BigInt(upTo)) this.#delivered[reader].add(id);
    }
    if (BigInt(upTo) < cursor) this.#violate(`the ${reader} reader got the cursor ${upTo} after ${cursor}`);
    this.#cursors[reader] = BigInt(upTo);
  }

  checkComplete(reader: Reader): void {
    const missed = [...this.#acknowledged].filter(([id]) => !this.#delivered[reader].has(id));
    if (missed.length === 0) return;
    this.#violate(
      `the ${reader} reader missed ${missed.length} of ${this.#acknowledged.size} acknowledged records, ` +
        `first ${missed[0]?.join(' with the number ')}; its cursor is ${this.#cursors[reader]}`,
    );
  }

  #claim(seq: bigint, id: string): void {
    const holder = this.#idsBySeq.get(seq) ?? id;
    if (holder !== id) this.#violate(`both ${holder} and ${id} have the number ${seq}`);
    this.#idsBySeq.set(seq, id);
  }

  #violate(text: string): never {
    throw new Error(violation(`inbox ${this.user}: ${text}`));
  }
}
