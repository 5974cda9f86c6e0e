import { randomUUID } from 'node:crypto';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.ts';
import { STATEMENTS_PER_MESSAGE_MAX } from '../harness/feed/cost-scenarios.ts';
import { times } from '../harness/feed/scene.ts';
import { markdownTable, showRounded } from '../harness/markdown.ts';
import { Database } from '../harness/processes/mark-database.ts';
import type { Command } from '../harness/processes/run.ts';
import type { SqlPool } from '../harness/processes/sql-pool.ts';
import { type SqlServer, startSqlServer } from '../harness/processes/sql-server.ts';
import { skip } from '../harness/skip.ts';
import { pause } from '../harness/until.ts';
import { LANGUAGES } from './languages.ts';
import { prepare } from './languages/language.ts';
import { Program } from '../harness/processes/program.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const LIMIT_MS = 900_000;
/** While Python traces its memory, it needs minutes to connect all devices on a busy machine. */
const ANSWER_LIMIT_MS = 400_000;
const CHANNEL_DEVICE_COUNT = 2_000;
const WARM_UP_MESSAGE_COUNT = 10;
const MESSAGE_COUNT = 30;
const MESSAGE_EVERY_MS = 200;
const INBOX_COUNT = 10_000;
const POLL_MS = 2_000;
const POLL_ROUND_COUNT = 3;
/** On two slow cores, the JVM compiles the feed and Lettuce for about 20 s. */
const JAVA_WARM_UP_ROUND_COUNT = 12;
/** Fifty devices with 500 conversations each. */
const RUSH_SYNC_COUNT = 25_000;
/** One timer or closure that a page leaves behind takes several times as much. */
const BYTES_PER_PAGE_MAX = 20;
const NODE_BYTES_PER_DEVICE_MAX = 7_800;
const HEADINGS = [
  'feed',
  `statements for a message to ${showRounded(CHANNEL_DEVICE_COUNT)} devices`,
  'its delivery, median (ms)',
  '99th percentile (ms)',
  'statements for an idle poll',
  'idle polls a second',
  'relative to the SQL query',
  'relative to batches of it',
  `a send among ${showRounded(RUSH_SYNC_COUNT)} syncs (ms)`,
  'the median sync (ms)',
  'memory for a device (kB)',
];

/**
 * Each language's program has one `shared` feed with default settings and the mark, on a pool of 10 connections. It
 * gets SEQSVR_URL, SEQSVR_ENDPOINTS and PG*, reads `messages (inbox, seq, sent)`, and answers each line with numbers:
 *
 * - `follow PREFIX DEVICES INBOXES` lets device n follow the inbox PREFIX + n % INBOXES from 0. It answers `0`.
 * - `collect COUNT` waits for that many new rows at all devices together. It answers `STATEMENTS P50_MS P99_MS`, where
 *   a delay runs from the row's `sent`, in ms since 1970. It then forgets the statements and the delays.
 * - `memory` collects garbage, and answers with the bytes that are still in use.
 * - `poll feed|sql PREFIX INBOXES MS` polls those inboxes in turn for that long, with as many callers as suit the
 *   language. `sql` runs the feed's query instead. The first such request gets their cursors with a sync from 0, which
 *   it does not count. It answers `POLLS STATEMENTS ELAPSED_MS`. Node's program also has the way `batches`, in which
 *   concurrent polls share a query.
 * - `rush PREFIX SYNCS` follows a `poll`. It begins that many syncs at once, and then writes to the key `other`. It
 *   answers `SEND_MS MEDIAN_SYNC_MS`, both from the start of that write. A call that fails ends the program.
 */
describe('the cost of a feed (long)', function () {
  this.timeout(LIMIT_MS);
  const rows: string[][] = [];
  let server: SqlServer | undefined;
  let database: Database;
  let writes: SqlPool;
  let node: ServedNode;
  let client: SeqClient;
  let env: Record<string, string>;
  let folder: string;

  before(async function () {
    server = (await startSqlServer('PostgreSQL')) ?? skip(this, 'PostgreSQL is not installed');
    database = await Database.create(server);
    await database.admin.query('CREATE TABLE messages (inbox text, seq bigint, sent float8, PRIMARY KEY (inbox, seq))');
    await database.install();
    await database.protect();
    writes = database.connect({ size: 4 });
    const port = await freeServePort();
    folder = temporaryFolder();
    node = new ServedNode(['serve', '--data', folder, '--port', String(port)]);
    client = SeqClient.lazy({ endpoints: [`127.0.0.1:${port}`], timeoutMs: 60_000, onWarning: () => undefined });
    env = {
      SEQSVR_URL: `redis://127.0.0.1:${port + SERVE_OFFSETS.redis}`,
      SEQSVR_ENDPOINTS: `127.0.0.1:${port}`,
      PGHOST: '127.0.0.1',
      PGPORT: String(database.address.port),
      PGUSER: database.address.user,
      PGDATABASE: database.address.database,
    };
    await fillInboxes();
  });

  after(async () => {
    await client?.close();
    await node?.stop();
    await database?.[Symbol.asyncDispose]();
    await server?.stop();
    console.log(`\nOne node and PostgreSQL with the mark, on Node ${process.versions.node}`);
    console.log(markdownTable(HEADINGS, rows));
  });

  for (const language of LANGUAGES)
    for (const [name, build] of Object.entries(language.feedCosts ?? {}))
      it(`is few statements, and no memory for a delivered page, in ${name}`, async function () {
        await prepare(this, language);
        const command = await build();
        const message = await inProgram(command, measureMessages);
        const [poll, rush] = await inProgram(
          command,
          async (ask) => [await measurePolls(ask, name), await measureRush(ask)] as const,
        );
        const memory = await inProgram(command, measureMemory);
        rows.push([
          name,
          message.statementCount.toFixed(1),
          ...[message.p50Ms, message.p99Ms].map((ms) => ms.toFixed(0)),
          poll.statementCount.toFixed(2),
          showRounded(Math.round(poll.rate)),
          poll.ratio.toFixed(2),
          poll.batchesRatio?.toFixed(2) ?? '-',
          ...[rush.sendMs, rush.syncMs].map((ms) => ms.toFixed(0)),
          (memory.deviceBytes / 1000).toFixed(1),
        ]);
        expect(message.statementCount, 'statements for a message').to.be.at.most(STATEMENTS_PER_MESSAGE_MAX);
        expect(poll.statementCount, 'statements for an idle poll').to.be.below(0.001);
        expect(rush.sendMs, 'a send among queued syncs, in ms').to.be.below(rush.syncMs);
        expect(memory.pageBytes, 'bytes that a page leaves behind').to.be.below(BYTES_PER_PAGE_MAX);
        if (name === 'Node') expect(memory.deviceBytes, 'bytes for a device').to.be.below(NODE_BYTES_PER_DEVICE_MAX);
      });

  type Ask = (...words: (string | number)[]) => Promise<number[]>;

  async function inProgram<Result>(command: Command, measure: (ask: Ask) => Promise<Result>): Promise<Result> {
    const program = new Program(command, env);
    try {
      return await measure(async (...words) => {
        program.write(words.join(' '));
        return (await program.read(ANSWER_LIMIT_MS)).split(' ').map(Number);
      });
    } finally {
      await program.kill();
    }
  }

  async function fillInboxes(): Promise<void> {
    for (let first = 0; first < INBOX_COUNT; first += 1_000) {
      const inboxes = times(1_000, (at) => `inbox/${first + at}`);
      await client.writeMany(
        inboxes.map((inbox) => client.key(inbox)),
        (seqs) =>
          writes.query(
            'INSERT INTO messages SELECT *, 0 FROM unnest(?::text[], ?::bigint[])',
            `{${inboxes.join()}}`,
            `{${seqs.join()}}`,
          ),
      );
    }
    await writes.query('ANALYZE messages');
  }

  /** Sends messages to a channel at a steady pace. Returns what the program has collected. */
  async function send(ask: Ask, inbox: string, count: number): Promise<number[]> {
    const insert = (seq: bigint) =>
      writes.query('INSERT INTO messages VALUES (?, ?, ?)', inbox, seq, performance.timeOrigin + performance.now());
    for (let at = 0; at < count; at++) await Promise.all([client.key(inbox).write(insert), pause(MESSAGE_EVERY_MS)]);
    return ask('collect', count * CHANNEL_DEVICE_COUNT);
  }

  async function openChannel(ask: Ask): Promise<string> {
    const prefix = randomUUID();
    await ask('follow', prefix, CHANNEL_DEVICE_COUNT, 1);
    await send(ask, `${prefix}0`, WARM_UP_MESSAGE_COUNT);
    return `${prefix}0`;
  }

  async function measureMessages(ask: Ask) {
    const [statementCount, p50Ms, p99Ms] = await send(ask, await openChannel(ask), MESSAGE_COUNT);
    return { statementCount: statementCount! / MESSAGE_COUNT, p50Ms: p50Ms!, p99Ms: p99Ms! };
  }

  async function measurePolls(ask: Ask, name: string) {
    const warmUpRoundCount = name === 'Java' ? JAVA_WARM_UP_ROUND_COUNT : 1;
    const poll = async (way: string) => {
      const [pollCount, statementCount, elapsedMs] = await ask('poll', way, 'inbox/', INBOX_COUNT, POLL_MS);
      return { rate: (1000 * pollCount!) / elapsedMs!, statementCount: statementCount! / pollCount! };
    };
    const rounds = [];
    for (let round = -warmUpRoundCount; round < POLL_ROUND_COUNT; round++) {
      const [feed, sql] = [await poll('feed'), await poll('sql')];
      const batchesRatio = name === 'Node' ? feed.rate / (await poll('batches')).rate : undefined;
      if (round >= 0) rounds.push({ ...feed, ratio: feed.rate / sql.rate, batchesRatio });
    }
    return rounds.sort((one, other) => one.ratio - other.ratio)[POLL_ROUND_COUNT >> 1]!;
  }

  async function measureRush(ask: Ask) {
    const rounds = [];
    for (let round = 0; round < POLL_ROUND_COUNT; round++) rounds.push(await ask('rush', 'inbox/', RUSH_SYNC_COUNT));
    const [sendMs, syncMs] = rounds.sort(([one], [other]) => one! - other!)[POLL_ROUND_COUNT >> 1]!;
    return { sendMs: sendMs!, syncMs: syncMs! };
  }

  async function measureMemory(ask: Ask) {
    const bytes = async () => (await pause(1_000).then(() => ask('memory')))[0]!;
    await bytes();
    const channel = await openChannel(ask);
    const beforePages = await bytes();
    await send(ask, channel, MESSAGE_COUNT);
    const afterPages = await bytes();
    await ask('follow', 'inbox/', INBOX_COUNT, INBOX_COUNT);
    await ask('collect', INBOX_COUNT);
    return {
      pageBytes: (afterPages - beforePages) / (MESSAGE_COUNT * CHANNEL_DEVICE_COUNT),
      deviceBytes: ((await bytes()) - afterPages) / INBOX_COUNT,
    };
  }
});
