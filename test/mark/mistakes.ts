import { type ChildProcess, fork } from 'node:child_process';
import { once, setMaxListeners } from 'node:events';
import { expect } from 'chai';
import type { SeqClient } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import type { Database } from '../harness/processes/mark-database.ts';
import { pause, untilTrue } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { connect, writeTimeoutConfig } from '../harness/load/reader-service.ts';
import { Device } from '../harness/load/table-device.ts';
import { openFeed } from '../harness/load/table-feed.ts';
import type { WriterSettings } from './writer.ts';
import { inboxesOf, WRITE_TIMEOUT_MS, WRONG_WRITES } from './wrong-writes.ts';

const ROW_COUNT = Number(process.env['SEQSVR_MARK_ROWS'] ?? 20_000);
const WRITER_COUNT = 2;
const READ_CONNECTION_COUNT = 24;
const FEED_CONNECTION_COUNT = 10;
const PAGE_SIZE = 5;
/** A crash delays readers, which hides the writers' mistakes, so crashes must be far enough apart. */
const ROUND_MS = 7_000;
const ROUNDS_PER_FAILOVER = 3;
const WRITE_LIMIT_MS = 480_000;
const MISTAKES = Object.keys(WRONG_WRITES);

interface RowCounts {
  readonly mistake: string;
  readonly stored: number;
  readonly missed: number;
}

/** Runs the same incorrect writers through the same crashes, once with the trigger and once without it. */
export function describeMistakes(current: () => Database): void {
  describe('eight mistakes, while writers and the AllocSvr are killed', function () {
    this.timeout(WRITE_LIMIT_MS + 120_000);

    it(`misses none of ${ROW_COUNT} rows with the trigger`, async () => {
      const counts = await countRows(current(), { hasMark: true });
      expect(
        counts.filter(({ missed }) => missed > 0),
        violation('readers missed rows'),
      ).to.deep.equal([]);
      expect(counts.filter(({ stored }) => stored === 0)).to.deep.equal([]);
    });

    it('misses rows through each mistake without the trigger', async () => {
      const counts = await countRows(current(), { hasMark: false });
      expect(counts.filter(({ missed }) => missed === 0)).to.deep.equal([]);
    });
  });
}

async function countRows(database: Database, { hasMark }: { hasMark: boolean }): Promise<RowCounts[]> {
  await database.createTable();
  if (hasMark) await database.install().then(() => database.protect());
  const pool = database.connect({ size: READ_CONNECTION_COUNT });
  // Some inboxes lack one kind of reader, because the marks that it raises would hide a bug in the other kinds.
  const devicesOf = (names: RegExp) =>
    MISTAKES.flatMap(inboxesOf)
      .filter((inbox) => names.test(inbox))
      .map((inbox) => new Device(pool, inbox));
  const [looping, following, polling] = [devicesOf(/[0345]$/), devicesOf(/[135]$/), devicesOf(/[245]$/)];
  const devices = [...looping, ...following, ...polling];
  const geometry = { firstUid: 0, lastUid: 99, uidsPerSection: 100 };
  const storeConfig = { geometry, ...writeTimeoutConfig(WRITE_TIMEOUT_MS) };
  const cluster = await TestCluster.start({ stores: 1, allocs: 1, storeConfig });
  const stop = new AbortController();
  setMaxListeners(0, stop.signal);
  try {
    await using client = await connect(cluster.endpoints);
    const feedOf = (isBatched: boolean) =>
      openFeed(client, database.connect({ size: FEED_CONNECTION_COUNT }), { hasMark, isBatched, pageSize: PAGE_SIZE });
    const [pushed, polled] = [feedOf(true), feedOf(false)];
    const reading = [
      ...looping.map((device) => device.follow(client.key(device.inbox), { hasMark, signal: stop.signal })),
      ...following.map((device) => device.followFeed(pushed, stop.signal)),
      ...polling.map((device) => device.poll(polled, stop.signal)),
    ];
    const writing = writeThroughCrashes(database, cluster).then(() => catchUp(client, devices));
    await Promise.all([...reading, writing.finally(() => stop.abort())]);
  } finally {
    stop.abort();
    await cluster.dispose();
  }
  return compare(database, devices);
}

async function writeThroughCrashes(database: Database, cluster: TestCluster): Promise<void> {
  const settings: WriterSettings = { endpoints: cluster.endpoints, address: database.address };
  const start = () => fork(new URL('writer.ts', import.meta.url), [JSON.stringify(settings)]);
  const writers = Array.from({ length: WRITER_COUNT }, start);
  const endMs = performance.now() + WRITE_LIMIT_MS;
  try {
    for (let round = 0; ; round++) {
      await pause(ROUND_MS);
      const [stored] = await database.admin.query('SELECT count(*) AS total FROM messages');
      if (round >= WRITER_COUNT && Number(stored!['total']) >= ROW_COUNT) return;
      expect(performance.now(), 'the writers are too slow').to.be.below(endMs);
      await kill(writers.shift()!);
      writers.push(start());
      if (round % ROUNDS_PER_FAILOVER !== 0) continue;
      await cluster.kill('alloc-1');
      await cluster.start('alloc-1');
    }
  } finally {
    await Promise.all(writers.map(kill));
  }
}

async function kill(writer: ChildProcess): Promise<void> {
  expect(writer.kill('SIGKILL'), 'a writer has ended by itself').to.equal(true);
  await once(writer, 'exit');
}

/** Waits until each cursor is above every number that a writer took. */
async function catchUp(client: SeqClient, devices: readonly Device[]): Promise<void> {
  const lasts = await Promise.all(devices.map(({ inbox }) => client.key(inbox).next()));
  await untilTrue(() => devices.every(({ cursor }, at) => cursor >= lasts[at]!));
}

/** Counts, for each mistake, the stored rows that a device of their inbox lacks or holds with a different body. */
async function compare(database: Database, devices: readonly Device[]): Promise<RowCounts[]> {
  const counts: RowCounts[] = [];
  for (const mistake of MISTAKES) {
    const rows = await database.admin.query('SELECT inbox, id, body FROM messages WHERE inbox LIKE ?', `${mistake}/%`);
    const missed = rows.filter(({ inbox, id, body }) =>
      devices.some((device) => device.inbox === inbox && device.messages.get(id) !== body),
    );
    console.log(`        ${mistake}: ${missed.length} of ${rows.length} rows missed`);
    counts.push({ mistake, stored: rows.length, missed: missed.length });
  }
  return counts;
}
