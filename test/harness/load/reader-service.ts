import { type Counter, SeqClient } from '../../../src/client/client.ts';
import { DEFAULT_WRITE_TIMEOUT_MS } from '../../../src/model/stable.ts';
import { TestCluster } from '../cluster/cluster.ts';
import { type CertificateFiles, readCertificate } from '../cluster/init-certificates.ts';
import { pause } from '../until.ts';
import { violation } from '../violation.ts';

export const COUNTER_COUNT = 10;
const UIDS_PER_SECTION = 100;
/** This timeout outlasts a takeover on a busy machine. */
const CALL_TIMEOUT_MS = 15_000;
const POLL_EVERY_MS = 10;

export function startCluster(writeTimeoutMs: number): Promise<TestCluster> {
  const geometry = { firstUid: 0, lastUid: COUNTER_COUNT * UIDS_PER_SECTION - 1, uidsPerSection: UIDS_PER_SECTION };
  return TestCluster.start({ storeConfig: { geometry, ...writeTimeoutConfig(writeTimeoutMs) } });
}

/** The stores' config for a write timeout. It is empty for the default. */
export function writeTimeoutConfig(writeTimeoutMs: number): { readonly writeTimeout?: string } {
  return writeTimeoutMs === DEFAULT_WRITE_TIMEOUT_MS ? {} : { writeTimeout: `${writeTimeoutMs}ms` };
}

export function connect(endpoints: readonly string[], certificate?: CertificateFiles): Promise<SeqClient> {
  return SeqClient.connect({
    endpoints,
    timeoutMs: CALL_TIMEOUT_MS,
    onWarning: () => undefined,
    ...(certificate && { tls: readCertificate(certificate) }),
  });
}

/** Even counters are uids, and odd ones are keys. */
export function counterAt(client: SeqClient, index: number): Counter {
  return index % 2 === 0 ? client.uid(index * UIDS_PER_SECTION) : client.key(`inbox/${index}`);
}

/** The AllocSvr that serves counter 0 now. */
export async function ownerOfFirst(client: SeqClient): Promise<string> {
  await client.current(0);
  return client.owner(0)!.id;
}

/** A monotonic time that all processes of this machine share. */
export function machineMs(): number {
  return Number(process.hrtime.bigint()) / 1e6;
}

/** An in-memory stand-in for the application's table of one counter. A record consists only of its number. */
export class Table {
  /** The stored numbers, in ascending order. */
  readonly #seqs: number[] = [];
  /** The records that every reader must get. */
  readonly owed = new Set<number>();

  get lastSeq(): number {
    return this.#seqs.at(-1) ?? 0;
  }

  insert(seq: number): void {
    const at = this.#countUpTo(seq);
    if (this.#seqs[at - 1] === seq) throw new Error(violation(`number ${seq} was handed out twice`));
    this.#seqs.splice(at, 0, seq);
  }

  select({ after, upTo }: { readonly after: number; readonly upTo: number }): number[] {
    return this.#seqs.slice(this.#countUpTo(after), this.#countUpTo(upTo));
  }

  #countUpTo(seq: number): number {
    let [low, high] = [0, this.#seqs.length];
    while (low < high) {
      const middle = (low + high) >>> 1;
      if (this.#seqs[middle]! <= seq) low = middle + 1;
      else high = middle;
    }
    return low;
  }
}

/** Counts the records in each table's `owed` set that at least one reader of that table has not read. */
export function countMissed(readers: readonly Reader[]): number {
  const missedByTable = new Map<Table, Set<number>>();
  for (const { table, missed } of readers)
    missedByTable.set(table, new Set([...(missedByTable.get(table) ?? []), ...missed]));
  return [...missedByTable.values()].reduce((sum, { size }) => sum + size, 0);
}

/** Reads each range of a table once. */
export class Reader {
  readonly table: Table;
  readonly #onRead: ((seqs: readonly number[]) => void) | undefined;
  readonly #pages: number[][] = [];
  #cursor = 0;

  constructor(table: Table, onRead?: (seqs: readonly number[]) => void) {
    this.table = table;
    this.#onRead = onRead;
  }

  get isCaughtUp(): boolean {
    return this.#cursor >= this.table.lastSeq;
  }

  get missed(): number[] {
    const read = new Set(this.#pages.flat());
    return [...this.table.owed].filter((seq) => !read.has(seq));
  }

  async follow(counter: Counter, signal: AbortSignal): Promise<void> {
    for await (const { after, upTo } of counter.follow(0n, { signal })) {
      if (Number(after) !== this.#cursor || upTo <= after)
        throw new Error(violation(`got the range (${after}, ${upTo}] at cursor ${this.#cursor}`));
      this.#readUpTo(Number(upTo));
    }
  }

  /** Polls the table naively, using the highest number read as the cursor. This can miss records. */
  async poll(signal: AbortSignal): Promise<void> {
    for (; !signal.aborted; await pause(POLL_EVERY_MS)) this.#readUpTo(this.table.lastSeq);
  }

  #readUpTo(upTo: number): void {
    const seqs = this.table.select({ after: this.#cursor, upTo });
    this.#cursor = upTo;
    if (seqs.length === 0) return;
    this.#pages.push(seqs);
    this.#onRead?.(seqs);
  }
}
