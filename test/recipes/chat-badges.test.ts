import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { Readable } from 'node:stream';
import { expect } from 'chai';
import { blocksOf } from '../harness/blocks.ts';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.ts';
import { times } from '../harness/feed/scene.ts';
import { freePort } from '../harness/ports.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { GuardedProcess } from '../harness/processes/guarded-process.ts';
import { Database } from '../harness/processes/mark-database.ts';
import { run } from '../harness/processes/run.ts';
import { startSqlServer } from '../harness/processes/sql-server.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { scaled } from '../harness/slowdown.ts';
import { pause, until } from '../harness/until.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const EXAMPLE = join(projectRoot, 'examples', 'chat');
/** This timeout outlasts a restart and the write timeout that follows it. */
const PATIENT_MS = scaled(60_000, { timerMs: 25_000 });
const USERS = [1, 2, 3];
/** Only the first three channels get messages. */
const CHANNELS = times(500, (at) => `room-${at}`);
const SENDER_COUNT = 6;
const STEPS_PER_PHASE = 40;
/** Some writers are slow, so that messages commit out of order. */
const SLOW_WRITERS = `CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql
    AS 'BEGIN PERFORM pg_sleep(0.3) WHERE random() < 0.1; RETURN NEW; END';
  CREATE TRIGGER delay BEFORE INSERT ON messages FOR EACH ROW EXECUTE FUNCTION delay();
  CREATE TRIGGER delay BEFORE INSERT ON posts FOR EACH ROW EXECUTE FUNCTION delay()`;
const RECEIVED = `SELECT id, CASE chat_group WHEN '' THEN 'users/' || sender ELSE 'groups/' || chat_group END AS name
    FROM messages WHERE user_id = ? AND sender NOT IN (0, user_id) AND NOT is_deleted
  UNION ALL SELECT id, 'channels/' || channel FROM posts WHERE sender <> ? AND NOT is_deleted`;

interface Message {
  readonly id: string;
  readonly from: number;
  readonly group?: string;
  readonly channel?: string;
  readonly place: string;
  readonly deleted?: boolean;
  readonly read?: { readonly upTo: string; readonly early: string[] };
}

interface Page {
  readonly rows: readonly Message[];
  readonly resume: string;
  readonly channel?: string;
  readonly more?: boolean;
}

type Call = <Answer>(method: string, path: string, body?: object) => Promise<Answer>;

/** A device that follows the example's README. */
class Device {
  readonly user: number;
  readonly #rows = new Map<string, Message>();
  /** The last page received for each channel. The inbox's last page has the key ''. */
  readonly #pages = new Map<string, Page>();

  constructor(user: number) {
    this.user = user;
  }

  /** Logs in, and keeps both streams open until the signal is aborted. */
  async stayOnline(url: string, call: Call, signal: AbortSignal): Promise<void> {
    const cursors = () => Object.fromEntries([...this.#pages].map(([channel, { resume }]) => [channel, resume]));
    const keepOpen = async (open: () => Promise<Response>): Promise<void> => {
      const read = async (): Promise<void> => {
        const response = await open();
        for await (const line of response.ok ? createInterface(Readable.fromWeb(response.body!)) : [])
          if (line.startsWith('data: {"rows"')) this.#apply(JSON.parse(line.slice('data: '.length)));
      };
      // A stream breaks when the backend is killed.
      while (!signal.aborted) await Promise.allSettled([read(), pause(200)]);
    };
    const base = `${url}/users/${this.user}`;
    await Promise.all([
      keepOpen(() =>
        fetch(`${url}/sync/${this.user}?resume=${cursors()[''] ?? ''}`, {
          signal,
          headers: { accept: 'text/event-stream' },
        }),
      ),
      keepOpen(async () => {
        for (let more = true; more;) {
          const login = await call<{ pages: Page[]; more: boolean }>('POST', `/users/${this.user}/login`, cursors());
          for (const page of login.pages) this.#apply(page);
          more = login.more;
        }
        return fetch(`${base}/channels`, { method: 'POST', body: JSON.stringify(cursors()), signal });
      }),
    ]);
  }

  /** Returns the messages of other senders, by conversation. */
  received(): [conversation: string, message: Message][] {
    return [...this.#rows.values()]
      .filter(({ from, read, deleted }) => from !== this.user && !read && !deleted)
      .map((it) => [it.channel ? `channels/${it.channel}` : it.group ? `groups/${it.group}` : `users/${it.from}`, it]);
  }

  /** Returns the messages that the user sees in a conversation, or undefined if it is empty or still syncing. */
  show(conversation: string): { ids: string[]; position: NonNullable<Message['read']> } | undefined {
    const shown = this.received().flatMap(([each, message]) => (each === conversation ? [message] : []));
    const page = this.#pages.get(shown[0]?.channel ?? '');
    if (page === undefined || page.more || shown.length === 0) return undefined;
    const upTo = /\d+/.exec(page.resume)![0];
    const early = shown.map(({ place }) => place).filter((place) => BigInt(place) > BigInt(upTo));
    return { ids: shown.map(({ id }) => id), position: { upTo, early } };
  }

  badges(): Record<string, number> {
    const unread = this.received().filter(([conversation, { place }]) => {
      const { upTo = '0', early = [] } = this.#rows.get(`read/${conversation}`)?.read ?? {};
      return BigInt(place) > BigInt(upTo) && !early.includes(place);
    });
    return countsOf(unread.map(([conversation]) => conversation));
  }

  #apply(page: Page): void {
    for (const message of page.rows) this.#rows.set(message.id, message);
    this.#pages.set(page.channel ?? '', page);
  }
}

describe('the channels and badges of the chat example', function () {
  this.timeout(10 * PATIENT_MS);
  const cleanUps: (() => unknown)[] = [];
  let database: Database;
  let url: string;
  let crashSeqsvr: () => Promise<unknown>;
  let crashBackend: () => Promise<unknown>;

  /** Sends a request again until it succeeds, as a device does. */
  const call: Call = async (method, path, body) => {
    const { status, text } = await until(`${method} ${path} is answered`, PATIENT_MS, async () => {
      // The README's commands use curl's default content type, so the test sends the same one.
      const headers = { 'content-type': 'application/x-www-form-urlencoded' };
      const response = await fetch(url + path, { method, headers, body: body ? JSON.stringify(body) : null });
      return response.status === 503 ? undefined : { status: response.status, text: await response.text() };
    });
    expect(status, `${method} ${path}: ${text}`).to.equal(200);
    return JSON.parse(text || 'null');
  };

  before(async function () {
    const go = findProgram('go') ?? skip(this, 'Go is not installed');
    const server = (await startSqlServer('PostgreSQL')) ?? skip(this, 'PostgreSQL is not installed');
    const scratch = temporaryFolder({ isInProject: true });
    cleanUps.push(() => server.stop());
    database = await Database.create(server);
    cleanUps.push(() => database[Symbol.asyncDispose]());
    const [program, nodePort, port] = [join(scratch, 'chat'), await freeServePort(), await freePort()];
    await run([go, 'build', '-buildvcs=false', '-o', program, '.'], { cwd: EXAMPLE, env: { CGO_ENABLED: '0' } });
    const { address } = database;
    const env = {
      SEQSVR_URL: `redis://127.0.0.1:${nodePort + SERVE_OFFSETS.redis}`,
      DATABASE_URL: `postgresql://${address.user}@127.0.0.1:${address.port}/${address.database}`,
    };
    const args = ['-mark', `-listen=127.0.0.1:${port}`];
    const startNode = () => new ServedNode(['serve', '--data', join(scratch, 'data'), '--port', `${nodePort}`]);
    const startBackend = () => new GuardedProcess({ program, args, env, logFile: join(scratch, 'log') });
    let [node, backend] = [startNode(), startBackend()];
    cleanUps.push(() => Promise.all([backend.stop(), node.stop()]));
    crashSeqsvr = () => node.stop('SIGKILL').then(() => (node = startNode()));
    crashBackend = () => backend.stop().then(() => (backend = startBackend()));
    url = `http://127.0.0.1:${port}`;
    for (const user of USERS) {
      await call('PUT', `/groups/team/members/${user}`);
      for (const channel of CHANNELS) await call('PUT', `/channels/${channel}/subscribers/${user}`);
    }
    const blocks = blocksOf(readFileSync(join(EXAMPLE, 'README.md'), 'utf8'));
    await database.shell(blocks.find(({ text }) => text.startsWith('psql'))!.text, { cwd: EXAMPLE });
  });

  after(async () => {
    for (const cleanUp of cleanUps.toReversed()) await cleanUp();
  });

  it("logs in with only the user's channels that have news, and names a wrong cursor", async () => {
    await call('PUT', '/channels/private/subscribers/9');
    for (const [from, channel] of [[9, 'private'] as const, [1, 'room-7'] as const])
      await call('POST', '/messages', { id: `to-${channel}`, from, channel, text: 'hello' });
    const cursors = { private: '0', 'room-8': 'r999999999' };
    const { pages, errors } = await call<{ pages: Page[]; errors: object[] }>('POST', '/users/2/login', cursors);
    expect(pages.flatMap(({ rows }) => rows.map(({ id }) => id))).to.deep.equal(['to-room-7']);
    expect(errors).to.deep.equal([{ id: 'room-8', code: 'OUT_OF_RANGE', argument: 'cursor' }]);
    const stream = await fetch(`${url}/users/2/channels`, { method: 'POST', body: JSON.stringify(cursors) });
    expect(await stream.text()).to.include('event: reset\ndata: {"channel":"room-8"}');
    const stranger = JSON.stringify({ id: 'x', from: 1, channel: 'private', text: 'hello' });
    expect((await fetch(`${url}/messages`, { method: 'POST', body: stranger })).status).to.equal(400);
    await call('PATCH', '/messages', { id: 'to-private', from: 9, channel: 'private', deleted: true });
  });

  it('counts the messages that follow a position which is too high', async () => {
    await call('PUT', '/channels/high/subscribers/20');
    await call('PUT', '/channels/high/subscribers/21');
    await call('PUT', '/groups/high/members/20');
    await call('PUT', '/groups/high/members/21');
    const wanted = { 'users/20': 1, 'groups/high': 1, 'channels/high': 1 };
    for (const round of ['a', 'b']) {
      for (const conversation of Object.keys(wanted))
        await call('PUT', `/users/21/read/${conversation}`, { upTo: '999999999', early: [] });
      for (const [at, where] of [{ to: 21 }, { group: 'high' }, { channel: 'high' }].entries())
        await call('POST', '/messages', { id: `${round}${at}`, from: 20, ...where, text: 'hello' });
      expect(await call('GET', '/users/21/badges')).to.deep.equal(wanted);
    }
    await call('PATCH', '/messages', { id: 'a2', from: 20, channel: 'high', deleted: true });
    await call('PATCH', '/messages', { id: 'b2', from: 20, channel: 'high', deleted: true });
  });

  it('edits and resends a message to a group concurrently, without a deadlock', async () => {
    for (let user = 100; user < 160; user += 1) await call('PUT', `/groups/large/members/${user}`);
    const body = JSON.stringify({ id: 'a', from: 100, group: 'large', text: 'hello' });
    const send = async (method: string) => (await fetch(`${url}/messages`, { method, body })).status;
    await send('POST');
    for (let round = 0; round < 30; round += 1)
      expect(await Promise.all(['POST', 'PATCH', 'PATCH'].map(send))).to.deep.equal([200, 200, 200]);
  });

  it('gives every device the count of messages that its user has not seen, after kill -9', async () => {
    await database.admin.query(SLOW_WRITERS);
    const offline = new AbortController();
    const devices = [...USERS, ...USERS].map((user) => new Device(user));
    const online = Promise.all(devices.map((device) => device.stayOnline(url, call, offline.signal)));
    cleanUps.push(() => (offline.abort(), online));
    const seen = new Map(USERS.map((user) => [user, new Set<string>()]));
    let [messageCount, earlyCount] = [0, 0];

    async function step(): Promise<void> {
      const from = anyOf(USERS);
      const where = anyOf([{ to: anyOf(USERS) }, { group: 'team' }, { channel: anyOf(CHANNELS.slice(0, 3)) }]);
      const message = { id: `m${messageCount++}`, from, ...where, text: 'hello' };
      await call('POST', '/messages', message);
      const device = anyOf(devices);
      const conversation = anyOf(device.received().slice(-5))?.[0] ?? '';
      const { ids, position } = device.show(conversation) ?? {};
      if (position !== undefined) await call('PUT', `/users/${device.user}/read/${conversation}`, position);
      for (const id of ids ?? []) seen.get(device.user)!.add(id);
      earlyCount += position?.early.length ?? 0;
      if (Math.random() < 0.4) await call('PATCH', '/messages', { ...message, deleted: Math.random() < 0.3 });
    }

    for (const fault of [crashSeqsvr, crashBackend]) {
      const lastStep = messageCount + 3 * STEPS_PER_PHASE;
      const sending = Promise.all(
        times(SENDER_COUNT, async () => {
          while (messageCount < lastStep) await step();
        }),
      );
      await until('messages are sent', PATIENT_MS, () => messageCount > lastStep - 2 * STEPS_PER_PHASE || undefined);
      await Promise.all([fault(), sending]);
      await Promise.all(devices.map(expectRightBadges));
    }
    expect(earlyCount, 'early messages that were read').to.be.above(0);

    async function expectRightBadges(device: Device): Promise<void> {
      const rows = await database.admin.query(RECEIVED, device.user, device.user);
      const unread = rows.filter(({ id }) => !seen.get(device.user)!.has(String(id)));
      const wanted = countsOf(unread.map(({ name }) => String(name)));
      expect(await call('GET', `/users/${device.user}/badges`), "the server's badges").to.deep.equal(wanted);
      await until('the device has caught up', PATIENT_MS, () => expect(device.badges()).to.deep.equal(wanted));
    }
  });
});

function countsOf(conversations: readonly string[]): Record<string, number> {
  const counts: Record<string, number> = {};
  for (const conversation of conversations) counts[conversation] = (counts[conversation] ?? 0) + 1;
  return counts;
}

function anyOf<Item>(items: readonly Item[]): Item {
  return items[Math.floor(Math.random() * items.length)]!;
}
