import { expect } from 'chai';
import { SeededRandom } from '../seeded-random.ts';
import { violation } from '../violation.ts';
import type { RowText } from './memory-table.ts';
import { Copy, failDatabase, type Scene, times } from './scene.ts';
import { resumeAt } from '../../../src/client/client.ts';

const WRITER_COUNT = 4;
const WRITES_EACH = 30;
const DEVICES_PER_INBOX = 3;
/** With this many devices, several have the same cursor and can share a read, while others cannot. */
const SHARING_DEVICES_PER_INBOX = 8;
/** The number of rows that concurrent edits and deletes are spread over. */
const EDITED_COUNT = 5;
const CATCH_UP_LIMIT_MS = 60_000;
/** Beside faults, writers go on until those have ended, with pauses of up to this long. */
const PACE_MAX_MS = 600;
/** With a shorter lag beside faults, the devices of a slow process would never be ahead of the replica. */
const REPLICA_LAG_MS = 2_000;
/** A writer that an outage has delayed for this long gives up, because its number could expire before it commits. */
const WRITE_LIMIT_MS = 7_000;
/** Longer than a number stays recent by default. */
const AGEING_MS = 13_500;
const RESTART = 'OUT_OF_RANGE cursor';

/** The rules about positions. A control turns one off, and must then end with a copy that differs. */
export const POSITION_RULES = ['bare numbers', 'the checksum', 'the present', 'purges'] as const;

interface TrafficOptions {
  readonly without?: (typeof POSITION_RULES)[number];
  readonly usesSyncMany?: boolean;
  readonly trustSettles?: boolean;
  /** Faults of the cluster that are under way. A device's call may then fail, and the library may warn. */
  readonly faults?: Promise<unknown>;
}

/**
 * Runs random inserts, edits, deletes, rollbacks, filtered rows, slow writers, writers that settle before they commit,
 * failing callbacks and reconnects with tiny pages, and checks that every device's copy ends equal to the table. The
 * seed also selects the mark, early rows, shared reads, a replica, a counter that all ids share, a database that cuts
 * its results, purges, and devices that start at the present. Devices also change their user, and send the highest
 * number that they have. With `usesSyncMany`, every device has all of four inboxes,
 * and mostly asks for them in one call.
 */
export async function runRandomTraffic(
  scene: Scene,
  seed: number,
  { usesSyncMany = false, trustSettles = false, faults, without }: TrafficOptions = {},
): Promise<void> {
  const { table, pause } = scene;
  const random = new SeededRandom(seed);
  const [hasMark, early, shared, isCut] = [seed % 2 === 0, seed % 4 < 2, seed % 16 >= 8, seed % 3 > 0];
  const feed = await scene.open({ hasMark, early, shared, trustSettles, mapsIds: true, pageSize: 1 + random.below(3) });
  table.lagMs = seed % 5 < 2 ? (faults === undefined ? 50 : REPLICA_LAG_MS) : 0;
  const other = seed % 7 < 2 ? `${scene.a}#other` : scene.b;
  const ids = [scene.a, other, ...(usesSyncMany ? [`${scene.a}/2`, `${scene.b}/2`] : [])];
  // A replica would need its own copy of the mark to show purges in time.
  const [hasPurges, hasPresent] = [hasMark && table.lagMs === 0, seed % 3 === 1];
  table.reportsPurges = without !== 'purges';
  if (hasPresent) await Promise.all(ids.map((id) => scene.write(id, 'old'))).then(() => pause(AGEING_MS));
  const delay = () => pause(random.below(random.chance(0.03) ? 700 : 15));
  /** The last number of each inbox, once the writers have ended. */
  const lasts = new Map<string, string>();
  const disturb = () => delay().then(() => lasts.size === 0 && random.chance(0.1) && failDatabase());
  table.onRaise = disturb;
  table.onRead = (rows) => disturb().then(() => (isCut ? cut(rows, random) : rows));

  const cluster = { isDisturbed: faults !== undefined };
  const calm = faults?.finally(() => (cluster.isDisturbed = false));
  const passing = faults === undefined ? ['database'] : ['database', 'UNAVAILABLE', 'TIMEOUT'];
  const tolerate = (error: Error): undefined => void expect(error.message, String(error.cause)).to.be.oneOf(passing);

  async function writeAll(): Promise<void> {
    for (let count = 0; count < WRITES_EACH || cluster.isDisturbed; count++) {
      if (cluster.isDisturbed) await pause(random.below(PACE_MAX_MS));
      const [id, startMs] = [random.pick(ids), scene.nowMs()];
      const { seq, settle, cancel } = await scene.reserve(id);
      if (random.chance(0.15)) {
        // To a feed, a row that its query filters out is a settled number without a row.
        await delay().then(random.chance(0.3) ? settle : cancel);
        continue;
      }
      const isCareless = random.chance(0.3);
      if (isCareless) await settle();
      await delay();
      if (scene.nowMs() - startMs > WRITE_LIMIT_MS) continue;
      const isInsert = random.chance(0.5);
      const names = isInsert ? times(1 + random.below(5), (at) => `${seq}-${at}`) : [`${random.below(EDITED_COUNT)}`];
      const commit = await table.begin(id, seq, names, isInsert || random.chance(0.7) ? `text-${seq}` : 'tombstone');
      expect(commit !== undefined || isCareless, 'the mark accepts a timely writer').to.equal(true);
      await delay();
      commit?.();
      if (!isCareless) await settle();
      await delay();
      if (hasPurges && random.chance(0.2)) table.purge(id, ({ body }) => body === 'tombstone');
    }
  }

  // A device with a bare number is not checked for purges.
  const positionOf = (copy: Copy): string => (hasPurges || random.chance(0.7) ? copy.resume : copy.cursor);
  const recover = (copy: Copy) => (error: Error) => (error.message === RESTART ? copy.restart() : tolerate(error));

  async function connectOnce(id: string, copy: Copy): Promise<unknown> {
    if (random.chance(0.7))
      return feed
        .sync(id, positionOf(copy), { waitMs: random.pick([0, 50, 1_200]) })
        .then((page) => random.chance(0.9) && copy.receive(page), recover(copy));
    const follow = feed.follow(id, positionOf(copy));
    const following = copy.follow(follow, delay).catch(recover(copy));
    return Promise.all([following, pause(random.below(800)).then(() => follow.hangUp())]);
  }

  /** The device still has the rows and the resume of its last user. */
  async function changeUser(id: string, copy: Copy): Promise<void> {
    const [lastId, last] = random.pick(allCopies);
    if (lastId === id || last.resume === '0') return;
    const [rows, resume] = [[...last.rows], without === 'the checksum' ? last.resume.split('~')[0]! : last.resume];
    copy.restart(resume);
    for (const [name, row] of rows) copy.rows.set(name, row);
    await feed.sync(id, resume).then((page) => copy.receive(page), recover(copy));
  }

  async function startAtPresent(id: string, copy: Copy): Promise<void> {
    const resume = without === 'the present' ? resumeAt(highestOf(table.rowsOf(id))) : await feed.present(id);
    copy.restart(resume);
    for (const row of table.rowsOf(id)) copy.rows.set(row.split(':')[1]!, row);
  }

  /** The feed gets a number with a leading zero as it is, because the scene vouches only for the others. */
  async function sendHighest(id: string, copy: Copy): Promise<void> {
    const highest = highestOf([...copy.rows.values()]);
    if (!early || highest <= BigInt(copy.cursor)) return;
    await feed.sync(id, `${without === 'bare numbers' ? '' : 0}${highest}`).then(
      (page) => copy.receive(page),
      (error: Error) => error.message === 'INVALID_ARGUMENT cursor' || tolerate(error),
    );
  }

  async function syncAll(copies: ReadonlyMap<string, Copy>): Promise<void> {
    const cursors = Object.fromEntries([...copies].map(([id, copy]) => [id, positionOf(copy)]));
    const { pages = [], errors = [], more = false } = (await feed.syncMany(cursors).catch(tolerate)) ?? {};
    for (const { id, code, argument } of errors)
      if (`${code} ${argument}` === RESTART) copies.get(id)!.restart();
      else expect(code).to.be.oneOf(['UNAVAILABLE', ...passing]);
    expect(
      !more || pages.some(({ id, cursor }) => cursor !== copies.get(id)!.cursor),
      'more needs a moved cursor',
    ).to.equal(true);
    for (const page of pages) if (random.chance(0.9)) copies.get(page.id)!.receive(page);
    if (!more) await pause(random.below(100));
  }

  let endMs = Number.POSITIVE_INFINITY;
  const allCopies: (readonly [id: string, copy: Copy])[] = [];
  /** Only a restless device starts again by itself, which would hide the rows that it has missed before. */
  async function runDevice(ownId: string, { isRestless }: { isRestless: boolean }): Promise<void> {
    const copies = new Map((usesSyncMany ? ids : [ownId]).map((id) => [id, new Copy()]));
    allCopies.push(...copies);
    while ([...copies].some(([id, { cursor }]) => !lasts.has(id) || BigInt(cursor) < BigInt(lasts.get(id)!))) {
      expect(scene.nowMs(), 'the device catches up').to.be.below(endMs);
      // A device that waits for a gap to age would otherwise poll without a pause.
      if (lasts.size > 0) await pause(random.below(200));
      else if (random.chance(0.3)) {
        const restart = hasPresent && random.chance(0.5) ? startAtPresent : changeUser;
        await (isRestless ? restart : sendHighest)(ownId, copies.get(ownId)!).catch(tolerate);
      }
      await (usesSyncMany && random.chance(0.9) ? syncAll(copies) : connectOnce(ownId, copies.get(ownId)!));
    }
    const differs = violation(`with seed ${seed}, a copy differs from the table`);
    // A device keeps a tombstone that was purged after it arrived.
    const live = (rows: Iterable<RowText>) =>
      [...rows].filter((row) => !hasPurges || !row.endsWith(':tombstone')).sort();
    for (const [id, { rows }] of copies) expect(live(rows.values()), differs).to.deep.equal(live(table.rowsOf(id)));
  }

  /** Lets the devices of a slow process reach the newest number, so that their next read is ahead of the replica. */
  async function catchUp(id: string): Promise<void> {
    const [last, limitMs] = [BigInt(await scene.write(id)), scene.nowMs() + CATCH_UP_LIMIT_MS];
    const isBehind = () => allCopies.some(([own, { cursor }]) => own === id && BigInt(cursor) < last);
    while (isBehind() && scene.nowMs() < limitMs) await pause(100);
  }

  const lastNames = faults === undefined ? [] : ['last'];
  const deviceCount = usesSyncMany ? 1 : shared ? SHARING_DEVICES_PER_INBOX : DEVICES_PER_INBOX;
  const writing = Promise.all(times(WRITER_COUNT, writeAll))
    .then(() => Promise.all(faults === undefined ? [] : ids.map(catchUp)))
    .then(() => Promise.all(ids.map(async (id) => lasts.set(id, await scene.write(id, ...lastNames)))))
    .finally(() => (endMs = scene.nowMs() + CATCH_UP_LIMIT_MS));
  const devices = ids.flatMap((id) => times(deviceCount + 1, (at) => runDevice(id, { isRestless: at === 0 })));
  await Promise.all([calm, writing, ...devices]);
  const unexpected = feed.warnings.filter((text) => !text.includes('#a-number-has-no-row'));
  if (faults === undefined) expect(unexpected).to.deep.equal([]);
}

/** Truncates a result at a random point, but never between rows with the same number. */
function cut(rows: RowText[], random: SeededRandom): RowText[] {
  const seqs = rows.map((row) => row.split(':')[0]);
  return rows.slice(0, seqs.lastIndexOf(seqs[random.below(rows.length + 1)] ?? seqs.at(-1)) + 1);
}

function highestOf(rows: readonly RowText[]): bigint {
  return rows.map((row) => BigInt(row.split(':')[0]!)).reduce((one, other) => (one > other ? one : other), 0n);
}
