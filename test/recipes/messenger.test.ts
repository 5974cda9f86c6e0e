import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { Device } from '../../examples/messenger/device.ts';
import { positionOf } from '../../src/client/client.ts';
import { blocksOf } from '../harness/blocks.ts';
import { freeServePort, ServedNode } from '../harness/cluster/served-node.ts';
import { importWith, statementsOf } from '../harness/examples.ts';
import { times } from '../harness/feed/scene.ts';
import { Database } from '../harness/processes/mark-database.ts';
import { type SqlServer, startSqlServer } from '../harness/processes/sql-server.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { scaled } from '../harness/slowdown.ts';
import { until } from '../harness/until.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const EXAMPLE = join(projectRoot, 'examples', 'messenger');
/** This timeout outlasts a restart and the write timeout that follows it. */
const PATIENT_MS = scaled(40_000, { timerMs: 25_000 });

async function importRecipes() {
  return {
    ...(await import('../../examples/messenger/db.ts')),
    ...(await import('../../examples/messenger/send.ts')),
    ...(await import('../../examples/messenger/sync.ts')),
    ...(await import('../../examples/messenger/unread.ts')),
    ...(await import('../../examples/messenger/without-cursor.ts')),
  };
}

describe('the recipes of examples/messenger', function () {
  this.timeout(4 * PATIENT_MS);
  const cleanUps: (() => unknown)[] = [];
  const served: Promise<void>[] = [];
  let recipes: Awaited<ReturnType<typeof importRecipes>>;
  let node: ServedNode;
  let startNode: () => Promise<unknown>;
  let offline: AbortController;
  let userCount = 0;

  before(async function () {
    const server: SqlServer = (await startSqlServer('PostgreSQL')) ?? skip(this, 'PostgreSQL is not installed');
    cleanUps.push(() => server.stop());
    const database = await Database.create(server);
    cleanUps.push(() => database[Symbol.asyncDispose]());
    for (const statement of statementsOf('messenger/schema.sql')) await database.admin.query(statement);
    const [protect] = blocksOf(readFileSync(join(EXAMPLE, 'README.md'), 'utf8'));
    await database.shell(protect!.text, { cwd: EXAMPLE });
    const [scratch, port] = [temporaryFolder({ isInProject: true }), await freeServePort()];
    startNode = () => {
      node = new ServedNode(['serve', '--data', scratch, '--port', String(port)]);
      return node.logged('processReady');
    };
    await startNode();
    cleanUps.push(() => node.stop());
    const { user, port: databasePort, database: name } = database.address;
    const url = `postgresql://${user}@127.0.0.1:${databasePort}/${name}`;
    recipes = await importWith({ SEQSVR_ENDPOINTS: `127.0.0.1:${port}`, DATABASE_URL: url }, importRecipes);
    cleanUps.push(() => Promise.all([recipes.client.close(), recipes.db.end()]));
  });

  beforeEach(() => void (offline = new AbortController()));

  afterEach(async () => {
    offline.abort();
    await Promise.all(served.splice(0));
  });

  after(async () => {
    for (const cleanUp of cleanUps.toReversed()) await cleanUp();
  });

  function connect(device: Device): Device {
    served.push(recipes.serve(device.resumes, (update) => device.apply(update), offline.signal));
    return device;
  }

  /** Returns a new user with two devices, and a conversation in which Bob writes to that user. */
  function newScene(kind: 'inbox' | 'channel') {
    const user = `user-${++userCount}`;
    const conversation = kind === 'inbox' ? `bob+${user}` : `channel/${userCount}`;
    const channels = kind === 'inbox' ? [] : [conversation];
    const counters = kind === 'inbox' ? [`inbox/${user}`, `inbox/bob-${userCount}`] : channels;
    const [phone, laptop] = times(2, () => connect(new Device(user, channels))) as [Device, Device];
    return {
      phone,
      laptop,
      conversation,
      counters,
      send: (id: string, sender = 'bob') => recipes.send(counters, { id, conversation, sender, body: 'hello' }),
      read: (device: Device) => recipes.markRead(user, conversation, device.position(conversation)!),
      /** Waits until both devices have the table's rows, and then checks their badges and the server's. */
      async expectBadge(this: void, count: number): Promise<void> {
        const select = 'SELECT * FROM entries WHERE counter = ANY($1)';
        const { rows } = await recipes.db.query(select, [Object.keys(phone.cursors)]);
        for (const device of [phone, laptop]) {
          await until('the device has caught up', PATIENT_MS, () =>
            expect([...device.rows.values()]).to.have.deep.members(rows),
          );
          expect(device.badge(conversation), "a device's badge").to.equal(count);
        }
        expect((await recipes.badges(user, channels))[conversation] ?? 0, "the server's badge").to.equal(count);
      },
    };
  }

  /** Reserves a number now, and returns a function that later commits a message with that number. */
  async function beginSlowSend(counter: string, conversation: string): Promise<() => Promise<unknown>> {
    const reservation = await recipes.client.key(counter).reserve();
    return async () => {
      const insert = "INSERT INTO entries VALUES ($1, 'slow', $2, 'bob', 'hello', $3, $3)";
      await recipes.db.query(insert, [counter, conversation, reservation.seq]);
      await recipes.client.key(counter).settle(reservation.id);
    };
  }

  for (const kind of ['inbox', 'channel'] as const) {
    it(`keeps the badges of two devices right through resends, edits and deletions (${kind})`, async () => {
      const { phone, counters, send, read, expectBadge } = newScene(kind);
      for (const id of ['a', 'b']) await send(id);
      await send('own', phone.user);
      await expectBadge(2);
      await read(phone);
      await expectBadge(0);
      await Promise.all([send('a'), recipes.edit(counters, 'b', 'bob', 'edited')]);
      await expectBadge(0);
      for (const id of ['c', 'd']) await send(id);
      await recipes.edit(counters, 'c', 'bob', null);
      await recipes.edit(counters, 'c', 'bob', 'too late');
      await recipes.edit(counters, 'd', 'someone else', null);
      await expectBadge(1);
    });

    it(`counts the messages that follow a position which is too high (${kind})`, async () => {
      const { phone, conversation, send, expectBadge } = newScene(kind);
      for (const id of ['a', 'b']) {
        await recipes.markRead(phone.user, conversation, { upTo: '9223372036854775807', early: [] });
        await send(id);
        await expectBadge(1);
      }
    });

    it(`counts a slow writer's message as unread, but not the early one that was read (${kind})`, async () => {
      const { phone, laptop, conversation, counters, send, read, expectBadge } = newScene(kind);
      await send('a');
      await expectBadge(1);
      const outdated = laptop.position(conversation)!;
      const commit = await beginSlowSend(counters[0]!, conversation);
      const [early] = await send('b');
      await expectBadge(2);
      expect(phone.position(conversation)!.early).to.include(String(early));
      await read(phone);
      await expectBadge(0);
      await commit();
      await recipes.markRead(laptop.user, conversation, outdated);
      await expectBadge(1);
    });
  }

  it('edits and resends a message to a group concurrently, without a deadlock', async () => {
    const members = times(60, (at) => `inbox/member-${at}`);
    const send = () => recipes.send(members, { id: 'a', conversation: 'group', sender: 'bob', body: 'hello' });
    await send();
    for (let round = 0; round < 30; round += 1)
      await Promise.all([
        send(),
        ...[members, members.toReversed()].map((all) => recipes.edit(all, 'a', 'bob', 'new')),
      ]);
    const { rows } = await recipes.db.query("SELECT DISTINCT body FROM entries WHERE conversation = 'group'");
    expect(rows).to.deep.equal([{ body: 'new' }]);
  });

  it('starts a device at the present, and loads older messages without undoing a deletion', async () => {
    const [conversation, device] = ['channel/long', new Device('newcomer', ['channel/long'])];
    const send = (id: string) => recipes.send([conversation], { id, conversation, sender: 'bob', body: 'hello' });
    for (let at = 1; at <= 30; at++) await send(`m${at}`);
    await until('the messages are no longer recent', PATIENT_MS, async () => {
      Object.assign(device.resumes, await recipes.presentOf(Object.keys(device.resumes)));
      return expect(positionOf(device.resumes[conversation])).to.equal('30');
    });
    const newest = await recipes.olderMessages(conversation, conversation);
    connect(device);
    await Promise.all([recipes.edit([conversation], 'm30', 'bob', null), send('m31')]);
    await until('the changes arrive', PATIENT_MS, () => expect(device.rows.size).to.equal(2));
    const older = await recipes.olderMessages(conversation, conversation, newest.at(-1)!.first_seq);
    expect([newest[0]!.id, newest.length, older[0]!.id, older.length]).to.deep.equal(['m30', 20, 'm10', 10]);
    device.addOlder(conversation, [...newest, ...older]);
    expect([device.rows.size, device.rows.get(`${conversation} m30`)!.body]).to.deep.equal([31, null]);
  });

  it('gives no position while a device is still catching up', () => {
    const device = new Device('ada', []);
    const message = { id: 'a', conversation: 'chat', sender: 'bob', body: 'hello', seq: '9', first_seq: '9' };
    const rows = [{ ...message, read_up_to: null, read_early: null }];
    device.apply({ id: 'inbox/ada', rows, cursor: '9', resume: 'r9', more: true });
    expect(device.position('chat')).to.equal(undefined);
    device.apply({ id: 'inbox/ada', rows: [], cursor: '100', resume: 'r100', more: false });
    expect(device.position('chat')).to.deep.equal({ upTo: '100', early: [] });
  });

  it('brings a device in 500 channels online, and rejects a wrong cursor', async () => {
    const channels = times(500, (at) => `channel/many-${at}`);
    for (const conversation of channels.slice(0, 150))
      await recipes.send([conversation], { id: 'a', conversation, sender: 'bob', body: 'hello' });
    const device = connect(new Device('busy', channels));
    await until('the device has caught up', PATIENT_MS, () => expect(device.rows.size).to.equal(150));
    await recipes.send([channels[499]!], { id: 'a', conversation: channels[499]!, sender: 'bob', body: 'hello' });
    await until('the device has caught up', PATIENT_MS, () => expect(device.badge(channels[499]!)).to.equal(1));
    const wrong = recipes.serve({ ...device.resumes, [channels[0]!]: 'r999999999' }, () => undefined, offline.signal);
    expect(await wrong.catch((error: unknown) => error)).to.include({ code: 'OUT_OF_RANGE', argument: 'cursor' });
  });

  it('gives a device without a cursor no row that would hide an earlier one', async () => {
    const { conversation, counters, send } = newScene('inbox');
    const commit = await beginSlowSend(counters[0]!, conversation);
    await send('quick');
    expect(await recipes.rowsAfter(counters[0]!, '0', 500)).to.deep.equal([]);
    await commit();
    expect((await recipes.rowsAfter(counters[0]!, '0')).map(({ id }) => id)).to.deep.equal(['slow', 'quick']);
  });

  it('keeps a message unread if an edit has hidden it from a device without a cursor', async () => {
    const { phone, conversation, counters, send, expectBadge } = newScene('inbox');
    const readAfter = async (highest: string) => {
      const rows = await recipes.rowsAfter(counters[0]!, highest);
      const position = await recipes.positionAt(counters[0]!, conversation, rows.at(-1)!.seq);
      await recipes.markRead(phone.user, conversation, position);
      return rows;
    };
    for (const id of ['a', 'b']) await send(id);
    const commit = await beginSlowSend(counters[0]!, 'another');
    await recipes.edit(counters, 'a', 'bob', 'edited');
    const shown = await readAfter('0');
    expect(shown.map(({ id }) => id)).to.deep.equal(['b']);
    await expectBadge(1);
    await commit();
    await readAfter(shown[0]!.seq);
    await expectBadge(0);
  });

  it('keeps badges right after a crash, and holds the poll of a device without a cursor', async () => {
    const { phone, counters, send, read, expectBadge } = newScene('inbox');
    const [before] = await send('a');
    await expectBadge(1);
    const [highest] = await read(phone);
    await node.stop('SIGKILL').then(startNode);
    const [after] = await send('b');
    expect(Number(after! - before!), 'the gap').to.be.above(100);
    const polled = recipes.rowsAfter(counters[0]!, String(highest), PATIENT_MS);
    await send('c');
    await expectBadge(2);
    await read(phone);
    await send('d');
    await expectBadge(1);
    expect((await polled)[0]).to.include({ id: 'b' });
  });
});
