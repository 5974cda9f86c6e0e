import { randomUUID } from 'node:crypto';
import { setMaxListeners } from 'node:events';
import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import type { Feed, Page } from '../../../src/client/client.ts';
import { DEFAULT_WRITE_TIMEOUT_MS, stableAfterMsOf } from '../../../src/model/stable.ts';
import { times } from '../../harness/feed/scene.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import { pause, until } from '../../harness/until.ts';
import { violation } from '../../harness/violation.ts';

const INBOX_COUNT = 4;
const WRITER_COUNT = 8;
/** A statement that takes this long lands behind the cursors. */
const LATE_MS = stableAfterMsOf({ writeTimeoutMs: DEFAULT_WRITE_TIMEOUT_MS }) + 1_000;
const REPEAT_LIMIT_MS = 120_000;
const CATCH_UP_LIMIT_MS = 90_000;
/** How long a writer waits for its change before it begins the next one. */
const PATIENCE_MS = 1_000;

export interface Row {
  readonly id: string;
  readonly seq: string;
  readonly body: string | null;
}

/** What a recipe exports as `inboxes`. */
export interface Inboxes {
  readonly feed: Feed<Row>;
  send(inboxes: string[], id: string, body: string): Promise<unknown>;
  edit(inboxes: string[], id: string, body: string): Promise<unknown>;
  delete(inboxes: string[], id: string): Promise<unknown>;
}

export interface Database {
  readonly inboxes: Inboxes;
  /** Reads the table itself. */
  readonly read: (inbox: string, after: bigint, limit: number) => Promise<Row[]>;
  /** The page's rule for a device. */
  readonly apply: (copy: Map<string, Row>, rows: Row[]) => void;
  /** The length of the longest text. */
  readonly bodyLengthMax: number;
}

interface Device {
  readonly inbox: string;
  readonly copy: Map<string, Row>;
  cursor: string;
  resume: string;
}

/** Sends, edits and deletes through a database's recipe while devices sync, and makes some statements late or fail. */
export class Traffic {
  readonly counts = { changes: 0, late: 0, landedLater: 0, repeats: 0 };
  readonly names = times(INBOX_COUNT, () => randomUUID());
  readonly #database: Database;
  readonly #random = new SeededRandom(1);
  readonly #messages: { readonly id: string; readonly to: string[]; isDeleted: boolean }[] = [];
  /** The changes and statements that nobody waits for any more. */
  readonly #strays: Promise<unknown>[] = [];
  #statementCount = 0;
  #isDisturbing = true;

  constructor(database: Database) {
    this.#database = database;
  }

  /** Wraps the method through which a recipe writes. */
  disturb<Target extends object>(target: Target, method: keyof Target): void {
    const run = (target[method] as (...args: unknown[]) => Promise<unknown>).bind(target);
    Object.assign(target, { [method]: (...args: unknown[]) => this.#disturb(() => run(...args)) });
  }

  /** Writes until the faults are over, and then checks every device against the table. */
  async run(faults: () => Promise<unknown>): Promise<void> {
    const stop = new AbortController();
    setMaxListeners(0, stop.signal);
    const ways = [this.#follow, this.#reconnect, this.#poll];
    const devices = this.names.flatMap((inbox) => ways.map(() => newDevice(inbox)));
    const naive = this.names.map(newDevice);
    const reading = Promise.all([
      ...devices.map((device, at) => repeatUntil(stop.signal, () => ways[at % ways.length]!(device, stop.signal))),
      ...naive.map((device) => repeatUntil(stop.signal, () => this.#readWithoutFeed(device))),
    ]);
    try {
      await Promise.race([reading, this.#write(faults).then(() => this.#check(devices, naive))]);
    } finally {
      stop.abort();
    }
    await reading;
  }

  /** Returns all rows of an inbox. */
  async rowsOf(inbox: string): Promise<Row[]> {
    const rows: Row[] = [];
    for (let page; (page = await this.#database.read(inbox, BigInt(rows.at(-1)?.seq ?? 0), 500)).length > 0;)
      rows.push(...page);
    return rows;
  }

  async #write(faults: () => Promise<unknown>): Promise<void> {
    const writeInTurn = async () => {
      while (this.#isDisturbing) {
        const change = this.#change();
        this.#strays.push(change);
        await Promise.race([change, pause(PATIENCE_MS)]).then(() => pause(50));
      }
    };
    await Promise.all([faults().finally(() => (this.#isDisturbing = false)), ...times(WRITER_COUNT, writeInTurn)]);
    while (this.#strays.length > 0) await Promise.all(this.#strays.splice(0));
  }

  async #change(): Promise<void> {
    const [random, { inboxes, bodyLengthMax }] = [this.#random, this.#database];
    const body = randomUUID().padEnd(random.chance(0.2) ? bodyLengthMax : 0);
    if (this.#messages.length > 0 && random.chance(0.6)) {
      const message = random.pick(this.#messages.slice(-20));
      if (random.chance(0.85)) return this.#repeat(() => inboxes.edit(message.to, message.id, body));
      message.isDeleted = true;
      return this.#repeat(() => inboxes.delete(message.to, message.id));
    }
    const message = {
      id: randomUUID(),
      to: random.chance(0.2) ? this.names : [random.pick(this.names)],
      isDeleted: false,
    };
    const send = () => this.#repeat(() => inboxes.send(message.to, message.id, body));
    await send();
    this.#messages.push(message);
    // The sender has missed the confirmation.
    if (random.chance(0.2)) this.#strays.push(pause(random.below(3_000)).then(send));
  }

  async #repeat(change: () => Promise<unknown>): Promise<void> {
    this.counts.repeats -= 1;
    await until('a change succeeds', REPEAT_LIMIT_MS, () => ((this.counts.repeats += 1), change()));
    this.counts.changes += 1;
  }

  async #disturb(statement: () => Promise<unknown>): Promise<unknown> {
    if (!this.#isDisturbing) return statement();
    const turn = ++this.#statementCount % 150;
    if (turn % 75 === 10) {
      this.counts.landedLater += 1;
      this.#strays.push(Promise.allSettled([pause(this.#random.below(LATE_MS + 3_000)).then(statement)]));
      throw new Error('the statement timed out');
    }
    if (turn === 40 || turn === 110) this.counts.late += 1;
    await pause(turn === 40 ? LATE_MS : this.#random.chance(0.2) ? this.#random.below(200) : 0);
    const result = await statement();
    return turn === 110 ? pause(LATE_MS).then(() => result) : result;
  }

  async #check(devices: readonly Device[], naive: readonly Device[]): Promise<void> {
    let naiveMissCount = 0;
    for (const inbox of this.names) {
      const [rows, table] = [await this.rowsOf(inbox), new Map<string, Row>()];
      this.#database.apply(table, rows);
      const own = devices.filter((device) => device.inbox === inbox);
      const hasCaughtUp = ({ cursor }: Device) => BigInt(cursor) >= BigInt(rows.at(-1)!.seq);
      await until('the cursors pass the last row', CATCH_UP_LIMIT_MS, () => own.every(hasCaughtUp) || undefined);
      for (const { copy } of own)
        expect(differences(copy, table), violation('a device differs from the table')).to.deep.equal([]);
      const undone = this.#messages.filter(
        ({ id, to, isDeleted }) => to.includes(inbox) && (!table.has(id) || isDeleted === Boolean(table.get(id)!.body)),
      );
      expect(undone, violation('a send or a deletion was undone')).to.deep.equal([]);
      naiveMissCount += differences(naive.find((device) => device.inbox === inbox)!.copy, table).length;
    }
    expect(naiveMissCount, 'the faults make a reader without a feed miss rows').to.be.above(0);
  }

  #receive(device: Device, page: Page<Row>): void {
    const { rows, cursor, resume } = JSON.parse(JSON.stringify(page)) as Page<Row>;
    this.#database.apply(device.copy, rows);
    device.cursor = cursor;
    device.resume = resume;
  }

  readonly #follow = async (device: Device, signal: AbortSignal): Promise<void> => {
    for await (const page of this.#database.inboxes.feed.follow(device.inbox, device.resume, { signal }))
      this.#receive(device, page);
  };

  readonly #reconnect = (device: Device, signal: AbortSignal): Promise<void> =>
    this.#follow(device, AbortSignal.any([signal, AbortSignal.timeout(1_000)]));

  readonly #poll = async (device: Device): Promise<void> => {
    const page = await this.#database.inboxes.feed.sync(device.inbox, device.resume);
    this.#receive(device, page);
    if (!page.more) await pause(1_000);
  };

  async #readWithoutFeed(device: Device): Promise<void> {
    const rows = await this.#database.read(device.inbox, BigInt(device.cursor), 500);
    const cursor = rows.at(-1)?.seq ?? device.cursor;
    this.#receive(device, { rows, cursor, resume: cursor, more: false });
    await pause(100);
  }
}

function newDevice(inbox: string): Device {
  return { inbox, copy: new Map(), cursor: '0', resume: '0' };
}

/** Returns the ids whose texts differ. */
function differences(copy: ReadonlyMap<string, Row>, table: ReadonlyMap<string, Row>): string[] {
  return [...new Set([...copy.keys(), ...table.keys()])].filter((id) => copy.get(id)?.body !== table.get(id)?.body);
}

/** Outlasts the outages of the database and of seqsvr, but not a mistake in the recipe. */
async function repeatUntil(signal: AbortSignal, step: () => Promise<void>): Promise<void> {
  while (!signal.aborted)
    await step().catch((error: unknown) => {
      if (error instanceof TypeError || SeqError.is(error, 'INVALID_ARGUMENT')) throw error;
      return pause(200);
    });
}
