import { setMaxListeners } from 'node:events';
import { expect } from 'chai';
import { times } from '../../harness/feed/scene.ts';
import { purge } from '../../harness/processes/mark-database.ts';
import { scaled } from '../../harness/slowdown.ts';
import { pause, until } from '../../harness/until.ts';
import { violation } from '../../harness/violation.ts';
import { Device, keepStreaming, type Stream } from './device.ts';
import { measureRequests } from './request-costs.ts';
import { type Call, syncPath } from './routes.ts';
import type { RunningService } from './running-service.ts';

/** Below the 20 s of a long poll, and the 12 s that a wrong counter or an open reservation would cost. */
const PROMPT_MS = scaled(6_000, { atMostMs: 10_000 });
const HEARTBEAT_LIMIT_MS = 25_000;
/** Some frameworks notice a closed connection only at the second heartbeat, and a port's watches linger. */
const GONE_LIMIT_MS = 75_000;
const QUERY_LIMIT_MS = 15_000;
const CATCH_UP_LIMIT_MS = scaled(60_000);
const CHANNEL_DEVICE_COUNT = 200;
const CHANNEL_STREAM_COUNT = 2_000;
const WAITING_DEVICE_COUNT = 1_000;
/** The largest pools are those of Django's two workers, with 20 connections each. */
const POOLED_CONNECTIONS_MAX = 40;
/** InnoDB refreshes its list of transactions only if nobody has read it for 100 ms. */
const TRANSACTION_LIST_PAUSE_MS = 150;
const STOP_LIMIT_MS = scaled(3_000, { timerMs: 1_000 });
/** The manual promises it. The services wait only for their timeouts, so a slow machine adds little. */
const RECOVERY_LIMIT_MS = scaled(30_000, { timerMs: 29_000 });
/** More than the connections of any service. */
const CROWD_DEVICE_COUNT = 60;
const POLLS_AFTER_RECOVERY = 6;
/** Together these are far more than the buffers of a connection hold. */
const UNREAD = { count: 2_000, bytes: 15_000 };

export interface Stage {
  readonly running: RunningService;
  /** A new one for each scenario. */
  readonly user: string;
  /** How many counters seqsvr is watching for any reader. */
  readonly watchCount: () => Promise<number>;
  /** Kills seqsvr with SIGKILL, and starts it again. */
  readonly crashSeqsvr: () => Promise<void>;
}

type Scenarios = Readonly<Record<string, (stage: Stage) => Promise<void>>>;

const READING: Scenarios = {
  async 'delivers each message to a waiting long poll'({ running, user }) {
    const device = new Device(running, user);
    await device.poll(AbortSignal.timeout(PROMPT_MS));
    for (let count = 0; count < 10; count++) {
      const poll = device.poll(AbortSignal.timeout(PROMPT_MS));
      await pause(200);
      await running.succeed(running.routes.send(user, `m${count}`, 'hello é😀'));
      expect([await poll, device.messages.size]).to.deep.equal([200, count + 1]);
      // A slow first send arrives as an early row. The poll that passes it would not wait for the next message.
      if (device.resume.includes('.')) await device.poll();
    }
    await expectEqual(running, user, [device]);
    expect(device.resetCount).to.equal(1);
  },

  async 'sends the new text when a device edits and then syncs'({ running, user }) {
    const { routes } = running;
    const device = new Device(running, user);
    for (let count = 0; count < 10; count++) {
      await running.succeed(routes.send(user, `m${count}`, 'draft'));
      await running.succeed(routes.edit(user, `m${count}`, 'final'));
      await device.poll();
      expect(device.messages.get(`m${count}`), violation('a device keeps an old text')).to.equal('final');
    }
  },

  async 'keeps an edit and a deletion when the message is sent again'({ running, user }) {
    const { routes } = running;
    const sends = ['edited', 'deleted'].map((id) => routes.send(user, id, 'draft'));
    const changes = [
      routes.edit(user, 'edited', 'final'),
      routes.delete(user, 'deleted'),
      routes.edit(user, 'deleted', 'again'),
    ];
    for (const call of [...sends, ...changes, ...sends]) await running.succeed(call);
    const device = new Device(running, user);
    await device.poll();
    expect([...device.messages]).to.deep.equal([['edited', 'final']]);
  },

  async 'shares the reads of many devices'({ running, user }) {
    const devices = times(CHANNEL_DEVICE_COUNT, () => new Device(running, user));
    await running.succeed(running.routes.send(user, 'first', 'hello'));
    await Promise.all(devices.map((device) => device.poll()));
    await untilQuiet(running);
    const beforePolls = running.packetCount;
    const polls = Promise.all(devices.map((device) => device.poll()));
    await untilQuiet(running);
    const before = running.packetCount;
    // A poll that waits has cost only its access check, which it may repeat before it answers.
    const checksMax = before - beforePolls;
    const reads = running.countAnswersWith('second');
    await running.succeed(running.routes.send(user, 'second', 'hello'));
    await polls;
    expect(running.packetCount - before - checksMax, 'packets to the database').to.be.below(CHANNEL_DEVICE_COUNT / 2);
    expect(reads.count, 'reads that returned the message').to.be.within(1, CHANNEL_DEVICE_COUNT / 4);
    await expectEqual(running, user, devices);
  },

  async 'takes the id from its access check, so another spelling reads the same counter'({ running, user }) {
    const { routes } = running;
    await running.succeed(routes.send(user, 'first', 'hello'));
    const [device, other] = [new Device(running, user), new Device(running, routes.respell(user))];
    await Promise.all([device, other].map((it) => it.poll(AbortSignal.timeout(PROMPT_MS))));
    await running.succeed(routes.send(routes.respell(user), 'second', 'hello'));
    await Promise.all([device, other].map((it) => it.poll(AbortSignal.timeout(PROMPT_MS))));
    expect([other.cursor, other.messages.size]).to.deep.equal([device.cursor, 2]);
    await running.database.admin.query(routes.block, user);
    expect(await other.poll()).to.equal(403);
    const stream = other.connect();
    expect(await until('the stream is refused', PROMPT_MS, () => stream.status)).to.equal(403);
    stream.close();
  },

  async 'sends nothing to a device that lost its access while it waited'({ running, user }) {
    const { routes, database } = running;
    const { table } = routes.mark;
    await running.succeed(routes.send(user, 'first', 'hello'));
    const [polling, streaming] = [new Device(running, user), new Device(running, user)];
    await Promise.all([polling, streaming].map((device) => device.poll()));
    const [poll, stream] = [polling.poll(), streaming.connect()];
    await untilQuiet(running);
    // The send passes its own access check, and then waits for the table until the access has ended.
    const [sent] = await whileLocked(running, table, async () => {
      const sending = running.succeed(routes.send(user, 'private', 'hello'));
      await untilQuiet(running);
      await database.admin.query(routes.block, user);
      return [sending];
    });
    await sent;
    // A token may expire during a wait, so only the next request is refused for good.
    expect([await poll, await polling.poll()]).to.deep.equal([503, 403]);
    await until('the stream ends', PROMPT_MS, () => stream.hasEnded || undefined).finally(stream.close);
    for (const { arrivals } of [polling, streaming]) expect([...new Set(arrivals)]).to.deep.equal(['first']);
  },

  async "answers a device's mistakes with 4xx"({ running, user }) {
    const { routes } = running;
    await running.succeed(routes.send(user, 'first', 'hello'));
    for (const query of ['wait=61', 'wait=-1', 'wait=1.5', 'wait=', 'wait=soon', 'start=', 'start=past']) {
      const { status, text } = await running.get(`/sync/${user}?${query}`);
      expect([status, JSON.parse(text).error.split(' ')[0]], query).to.deep.equal([400, query.split('=')[0]]);
    }
    // Node cannot parse gunicorn's own refusal of a long URL.
    const long = await running.get(syncPath(user, 'r'.repeat(8_193))).then(
      ({ status }) => status,
      (error) => error.code,
    );
    expect(long).to.be.oneOf([400, 414, 'HPE_INVALID_HEADER_TOKEN']);
    const { status, headers } = await running.call({ method: 'POST', path: syncPath(user) });
    expect([status, headers.allow?.includes('GET')]).to.deep.equal([405, true]);
    for (const name of ['9'.repeat(600), '%00'])
      expect((await running.get(syncPath(name))).status, name.slice(0, 9)).to.be.within(400, 499);
    for (const call of [routes.edit(user, 'unknown', 'text'), routes.delete(user, 'unknown')])
      expect((await running.call(call)).status, call.method).to.equal(404);
  },

  async 'answers its own wrong query with 500'({ running, user }) {
    const { database, routes } = running;
    await running.succeed(routes.send(user, 'first', 'hello'));
    const { feed } = routes.mark;
    await database.admin.query(
      database.isPostgres
        ? `CREATE OR REPLACE PROCEDURE seqsvr_mark.try_raise_${feed}(INOUT marks text)
            LANGUAGE sql AS $$ SELECT 'wrong' $$`
        : `CREATE OR REPLACE PROCEDURE seqsvr_mark_try_raise_${feed}(batch longtext) SELECT 'wrong' AS marks`,
    );
    try {
      const { status, text } = await running.get(syncPath(user));
      expect([status, text]).to.deep.equal([500, '{"error":"the sync failed, so try again"}']);
    } finally {
      if (!database.isPostgres) await database.admin.query(`DROP PROCEDURE seqsvr_mark_try_raise_${feed}`);
      await database.protect(routes.mark);
    }
    expect(await new Device(running, user).poll()).to.equal(200);
  },

  async 'ends a query that the database blocks, and recovers'({ running, user }) {
    const { database, routes } = running;
    await running.succeed(routes.send(user, 'first', 'hello'));
    const device = new Device(running, user);
    const blocked = database.isPostgres
      ? "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'"
      : "SELECT id FROM information_schema.processlist WHERE db = DATABASE() AND state LIKE '%lock%'";
    const isBlocked = async () => (await database.admin.query(blocked)).length > 0;
    for (const table of [routes.mark.table, routes.usersTable])
      await whileLocked(running, table, async () => {
        const poll = running.get(syncPath(user));
        await until('the read waits for the lock', PROMPT_MS, async () => (await isBlocked()) || undefined);
        await until('the read ends in the database', QUERY_LIMIT_MS, async () => !(await isBlocked()) || undefined);
        const { status, headers } = await poll;
        expect([status, Number(headers['retry-after']) > 0]).to.deep.equal([503, true]);
      });
    expect([await device.poll(), device.messages.size]).to.deep.equal([200, 1]);
  },

  async "resets a device whose resume is damaged, above the counter or another user's"({ running, user }) {
    const { routes } = running;
    const [own, stranger] = [new Device(running, user), routes.newUser()];
    const other = new Device(running, stranger);
    for (const each of [user, stranger]) await running.succeed(routes.send(each, `for-${each}`, 'hello'));
    await Promise.all([own.poll(), other.poll()]);
    const [ahead, cut] = [own.resume.replace(/\d+/, String(2n ** 62n)), own.resume.slice(1)];
    for (const resume of ['abc', '1', 'r1~v', '%ff', ahead, cut, own.resume.replace('~', '.~'), other.resume]) {
      const device = Object.assign(new Device(running, user), { resume });
      device.messages.set('stale', 'hello');
      expect(await device.poll(AbortSignal.timeout(PROMPT_MS)), resume).to.equal(200);
      await expectEqual(running, user, [device]);
    }
  },

  async 'starts a device at the present'({ running, user }) {
    const { routes } = running;
    await running.succeed(routes.send(user, 'old', 'hello'));
    const device = new Device(running, user);
    await device.poll(undefined, '&start=present');
    expect([device.resetCount, device.arrivals]).to.deep.equal([1, []]);
    await running.succeed(routes.send(user, 'new', 'hello'));
    await device.poll(undefined, '&start=present');
    expect([device.resetCount, device.arrivals.at(-1)]).to.deep.equal([1, 'new']);
  },

  'costs no more for an idle poll or a start at the present in a large inbox': ({ running }) =>
    measureRequests(running),

  async 'resets a device that was offline during a purge, and no other'({ running, user }) {
    const { routes } = running;
    const [offline, online] = [new Device(running, user), new Device(running, user)];
    for (const id of ['kept', 'purged']) await running.succeed(routes.send(user, id, 'hello'));
    await Promise.all([offline.poll(), online.poll()]);
    await running.succeed(routes.delete(user, 'purged'));
    // The first page can deliver the tombstone early, while the cursor still waits at the number of the deleted row.
    const tombstoneSeq = await lastSeqOf(running, user);
    const signal = AbortSignal.timeout(CATCH_UP_LIMIT_MS);
    while (BigInt(online.cursor) < tombstoneSeq) await online.poll(signal);
    await purge(running.database.admin, routes.isTombstone, { ...routes.mark, inbox: user });
    await running.succeed(routes.send(user, 'later', 'hello'));
    await Promise.all([offline.poll(), online.poll()]);
    await expectEqual(running, user, [offline, online]);
    expect([offline.resetCount, online.resetCount]).to.deep.equal([2, 1]);
  },
};

/** These also run behind PgBouncer. Together they make every kind of query, on many connections. */
const POOLED_TITLES = [
  'delivers each message to a waiting long poll',
  'keeps an edit and a deletion when the message is sent again',
  'shares the reads of many devices',
  'ends a query that the database blocks, and recovers',
];

const STREAMING: Scenarios = {
  async 'resumes a stream from its cursor'({ running, user }) {
    const device = new Device(running, user);
    let lastEventId: string | undefined;
    for (const id of ['first', 'second', 'third']) {
      await running.succeed(running.routes.send(user, id, 'hello'));
      const before = device.cursor;
      const stream = device.connect({ lastEventId });
      await until(`${id} arrives`, PROMPT_MS, () => device.cursor !== before || undefined);
      await pause(100);
      stream.close();
      expect(stream.response?.headers).to.include({
        'cache-control': 'no-store, no-transform',
        'x-accel-buffering': 'no',
      });
      expect(stream.lastEventId).to.equal(device.resume);
      if (id === 'second') lastEventId = stream.lastEventId;
    }
    expect(device.arrivals).to.deep.equal(['first', 'second', 'third']);
  },

  async 'resets a stream whose cursor is above the counter, also if the check is slow'({ running, user, crashSeqsvr }) {
    await running.succeed(running.routes.send(user, 'first', 'hello'));
    const device = new Device(running, user);
    await device.poll();
    for (const outage of [undefined, crashSeqsvr]) {
      const [restart, done, resetCount] = [outage?.(), new AbortController(), device.resetCount];
      device.resume = device.resume.replace(/\d+/, String(2n ** 62n));
      const streaming = keepStreaming(device, done.signal);
      await restart;
      await until('the device is reset', CATCH_UP_LIMIT_MS, () => device.resetCount > resetCount || undefined).finally(
        () => done.abort(),
      );
      await streaming;
    }
  },

  async 'reports a failure to a stream with status 200, so that an EventSource comes back'({ running, user }) {
    const stream = await whileLocked(running, running.routes.usersTable, async () => {
      const opened = new Device(running, user).connect();
      await until('the stream ends', QUERY_LIMIT_MS, () => opened.hasEnded || undefined);
      return opened;
    });
    expect([stream.status, stream.text]).to.deep.equal([
      200,
      'retry: 1000\n\nevent: failure\ndata: {"status":503}\n\n',
    ]);
  },

  async 'stops reading for a stream that is not read, and loses nothing'({ running, user }) {
    const { routes } = running;
    const [device, done] = [new Device(running, user), new AbortController()];
    const stream = device.connect();
    await until('the first page arrives', PROMPT_MS, () => device.resetCount || undefined);
    stream.response!.socket.pause().unpipe();
    stream.response!.pause();
    const unsent = times(UNREAD.count, (at) => routes.send(user, `m${at}`, 'x'.repeat(UNREAD.bytes))).values();
    await Promise.all(
      times(4, async () => {
        for (const call of unsent) await running.succeed(call);
      }),
    );
    await untilQuiet(running);
    const reads = running.countAnswersWith('the last one');
    await running.succeed(routes.send(user, 'last', 'the last one'));
    await untilQuiet(running);
    expect(reads.count, 'reads for the stalled stream').to.equal(0);
    stream.close();
    const streaming = keepStreaming(device, done.signal);
    await until(
      'the device catches up',
      CATCH_UP_LIMIT_MS,
      () => device.messages.size > UNREAD.count || undefined,
    ).finally(() => done.abort());
    await streaming;
    await expectEqual(running, user, [device]);
  },

  async 'delivers a message to 2,000 streams with a few reads'({ running, user }) {
    const devices = times(CHANNEL_STREAM_COUNT, () => new Device(running, user));
    const streams: Stream[] = [];
    try {
      for (const [at, device] of devices.entries()) {
        streams.push(device.connect());
        if (at % 100 === 99)
          await until('the streams are open', CATCH_UP_LIMIT_MS, () => device.resetCount || undefined);
      }
      const rounds = [];
      for (let round = 0; round < 9; round++) {
        await pause(500);
        const [id, packetsBefore, sentAtMs] = [`message-${round}`, running.packetCount, performance.now()];
        const reads = running.countAnswersWith(id);
        await running.succeed(running.routes.send(user, id, 'hello'));
        await until(
          'it has arrived',
          CATCH_UP_LIMIT_MS,
          () => devices.every(({ messages }) => messages.has(id)) || undefined,
        );
        const ms = Math.round(Math.max(...devices.map(({ receivedAtMs }) => receivedAtMs)) - sentAtMs);
        rounds.push({ ms, reads: reads.count, packets: running.packetCount - packetsBefore });
      }
      const median = rounds.sort((one, other) => one.ms - other.ms)[rounds.length >> 1]!;
      console.log(
        `        ${median.ms} ms to the last stream, ${median.reads} reads, ${median.packets} packets to the database`,
      );
      expect(median.reads).to.be.within(1, CHANNEL_STREAM_COUNT / 10);
      expect(median.packets, 'about one round trip for each access check').to.be.below(1.2 * CHANNEL_STREAM_COUNT);
    } finally {
      for (const stream of streams) stream.close();
    }
  },

  async 'sends heartbeats on a quiet stream, and ends it when its device has gone'({ running, watchCount }) {
    await until('earlier devices have gone', GONE_LIMIT_MS, async () => (await watchCount()) === 0 || undefined);
    const streams = times(50, () => new Device(running, running.routes.newUser()).connect());
    await until('all streams follow', PROMPT_MS, async () => (await watchCount()) === streams.length || undefined);
    await until(
      'heartbeats',
      HEARTBEAT_LIMIT_MS,
      () => streams.every(({ events }) => events.includes('ping')) || undefined,
    );
    expect(streams.filter(({ hasEnded }) => hasEnded)).to.have.length(0);
    for (const stream of streams) stream.close();
    await until('the follows end', GONE_LIMIT_MS, async () => (await watchCount()) === 0 || undefined);
  },
};

const FAILOVERS: Scenarios = {
  'recovers within 30 s if its database vanishes during queries': (stage) => failOver(stage, { isBusy: true }),
  'recovers within 30 s if its database vanishes while it is idle': (stage) => failOver(stage, { isBusy: false }),
};

const ENDING: Scenarios = {
  async 'continues its devices after its own crash, and resets them once the database has lost commits'({
    running,
    user,
  }) {
    const { routes } = running;
    const [polling, streaming, done] = [new Device(running, user), new Device(running, user), new AbortController()];
    const stream = keepStreaming(streaming, done.signal);
    const catchUp = async (id: string) => {
      await running.succeed(routes.send(user, id, 'hello'));
      await polling.poll();
      await until(`${id} arrives`, PROMPT_MS, () => streaming.messages.has(id) || undefined);
      await expectEqual(running, user, [polling, streaming]);
      return [polling.resetCount, streaming.resetCount];
    };
    try {
      await catchUp('kept');
      await running.crash();
      expect(await catchUp('lost')).to.deep.equal([1, 1]);
      await loseLastRow(running, user);
      await running.crash({ DATABASE_VERSION: 'restored' });
      expect(await catchUp('new')).to.deep.equal([2, 2]);
      expect([...polling.messages.keys()]).to.deep.equal(['kept', 'new']);
    } finally {
      done.abort();
    }
    await stream;
  },

  async 'keeps devices equal to the table through edits, deletes and a kill of seqsvr'({ running, user, crashSeqsvr }) {
    const { routes } = running;
    const [devices, stop] = [times(4, () => new Device(running, user)), new AbortController()];
    const polls = devices.map((device, at) =>
      at < 2 ? device.pollUntil(stop.signal) : keepStreaming(device, stop.signal),
    );
    const repeat = (call: Call) =>
      until('a change is stored', CATCH_UP_LIMIT_MS, async () => (await running.call(call)).status < 300 || undefined);
    let isCrashOver = false;
    const change = async (writer: number) => {
      for (let count = 0, leftCount = 10; leftCount > 0; count++, leftCount -= Number(isCrashOver)) {
        await repeat(routes.send(user, `m${writer}-${count}`, 'draft'));
        const older = `m${writer}-${count >> 1}`;
        await repeat(count % 3 === 0 ? routes.delete(user, older) : routes.edit(user, older, `edit ${count}`));
        await pause(20);
      }
    };
    try {
      const crash = pause(1_500)
        .then(crashSeqsvr)
        .finally(() => (isCrashOver = true));
      await Promise.all([crash, ...times(4, change)]);
      await repeat(routes.send(user, 'last', 'hello'));
      const lastSeq = await lastSeqOf(running, user);
      const hasCaughtUp = ({ cursor }: Device) => BigInt(cursor) >= lastSeq;
      await until(
        'all cursors pass the last message',
        CATCH_UP_LIMIT_MS,
        () => devices.every(hasCaughtUp) || undefined,
      );
      await expectEqual(running, user, devices);
    } finally {
      stop.abort();
    }
    await Promise.all(polls);
  },

  /** This comes last, because it stops the service. */
  async 'holds no connection for 1,000 waiting devices, and stops within 3 s'({ running, user, watchCount }) {
    const { routes, database } = running;
    const users = times(WAITING_DEVICE_COUNT, () => routes.newUser());
    const streamCount = WAITING_DEVICE_COUNT / 2;
    await until('earlier devices have gone', GONE_LIMIT_MS, async () => (await watchCount()) === 0 || undefined);
    const signal = AbortSignal.timeout(CATCH_UP_LIMIT_MS);
    setMaxListeners(0, signal);
    const poll = async (name: string) => {
      for (let resume = ''; ;) {
        const answer = await running.get(syncPath(name, resume), signal).catch((error: Error) => error);
        if (answer instanceof Error) return answer.message;
        if (answer.status !== 200) return `${answer.status} ${Number(answer.headers['retry-after']) > 0}`;
        ({ resume } = JSON.parse(answer.text));
      }
    };
    const [streams, polls] = [[], []] as [ReturnType<Device['connect']>[], Promise<string>[]];
    const connectionsBefore = running.connectionCount;
    for (const [at, name] of users.entries()) {
      if (at < streamCount) streams.push(new Device(running, name).connect());
      else polls.push(poll(name));
      // A server's queue of new connections is short. On a slow machine, the first polls are renewed meanwhile.
      if (at % 50 === 49)
        await until('the devices wait', CATCH_UP_LIMIT_MS, async () => {
          const [count, ended] = [await watchCount(), await Promise.race([...polls, Promise.resolve('none')])];
          if (count > at) return true;
          const idle = streams.filter(({ hasEnded, events }) => hasEnded || events.length === 0);
          const shown = JSON.stringify(idle.map(({ status, hasEnded, text }) => ({ status, hasEnded, text })));
          throw new Error(`${count} of ${at + 1} wait. The first poll to end got: ${ended}. Idle streams: ${shown}`);
        });
      const openedCount = running.connectionCount - connectionsBefore;
      expect(openedCount, `connections opened for ${at + 1} devices`).to.be.at.most(POOLED_CONNECTIONS_MAX);
    }
    const open = database.isPostgres
      ? "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND state LIKE 'idle in%'"
      : 'SELECT trx_id FROM information_schema.innodb_trx';
    // Each poll opens short transactions when it begins and ends. One that it held would stay for 20 s.
    await until('no transaction is open', PROMPT_MS, async () => {
      await pause(TRANSACTION_LIST_PAUSE_MS);
      return (await database.admin.query(open)).length === 0 || undefined;
    });
    const device = new Device(running, user);
    const sentAtMs = performance.now();
    await running.succeed(routes.send(user, 'first', 'hello')).then(() => device.poll());
    expect([device.messages.size, performance.now() - sentAtMs < STOP_LIMIT_MS]).to.deep.equal([1, true]);
    const stoppedAtMs = performance.now();
    await running.stop();
    const stopMs = Math.round(performance.now() - stoppedAtMs);
    console.log(`        stopped in ${stopMs} ms`);
    expect(stopMs).to.be.below(STOP_LIMIT_MS);
    const endings = [...new Set(await Promise.all(polls))].join('; ');
    expect(endings, 'the status, and whether it has Retry-After').to.equal('503 true');
    await until('the streams end', PROMPT_MS, () => streams.every(({ hasEnded }) => hasEnded) || undefined);
  },
};

/** The rules of docs/sync-protocol.md, in the order in which they must run. */
export function scenariosFor({ isPooled }: { readonly isPooled: boolean }): Scenarios {
  if (isPooled) return Object.fromEntries(POOLED_TITLES.map((title) => [title, READING[title]!]));
  return { ...READING, ...STREAMING, ...FAILOVERS, ...ENDING };
}

/** A crowd opens all connections of the pools. If the service is busy, they vanish while its queries wait. */
async function failOver({ running, user }: Stage, { isBusy }: { readonly isBusy: boolean }): Promise<void> {
  const { routes } = running;
  await running.succeed(routes.send(user, 'first', 'hello'));
  const poll = () => new Device(running, user).poll();
  const crowd = await whileLocked(running, routes.usersTable, async () => {
    const polls = times(CROWD_DEVICE_COUNT, poll);
    await pause(2_000);
    if (isBusy) await running.vanishDatabase();
    return polls;
  });
  if (!isBusy) await Promise.all(crowd).then(() => running.vanishDatabase());
  const vanishedAtMs = performance.now();
  const sinceMs = () => Math.round(performance.now() - vanishedAtMs);
  /** Returns when the device first got a page. */
  const runDevice = async (first: Promise<number>): Promise<number> => {
    let recoveredMs = (await first) === 200 ? sinceMs() : Number.POSITIVE_INFINITY;
    for (let leftCount = POLLS_AFTER_RECOVERY, hasFailed = false; leftCount > 0; await pause(500)) {
      const isLate = sinceMs() > RECOVERY_LIMIT_MS;
      const status = await poll();
      expect(status).to.be.oneOf([200, 503]);
      if (status === 200) recoveredMs = Math.min(recoveredMs, sinceMs());
      if (!isLate) continue;
      // One of Django's workers may get its first request only now, and then fails it to find the dead connections.
      expect(hasFailed && status !== 200, `polls still fail after ${sinceMs()} ms`).to.equal(false);
      hasFailed ||= status !== 200;
      leftCount -= 1;
    }
    return recoveredMs;
  };
  const recoveredMs = Math.max(...(await Promise.all((isBusy ? crowd : [poll()]).map(runDevice))));
  console.log(`        all devices had a page after ${recoveredMs} ms`);
  expect(recoveredMs).to.be.below(RECOVERY_LIMIT_MS);
  await running.succeed(routes.send(user, 'second', 'hello'));
}

/** Plays a restore from a backup, which leaves no trace of the row in the mark. */
async function loseLastRow({ database, routes: { mark } }: RunningService, user: string): Promise<void> {
  const session = database.connect();
  await session.query(`SET ${database.isPostgres ? 'seqsvr_mark.' : '@seqsvr_mark_'}allow = 'relocate'`);
  const [last] = await session.query(`SELECT MAX(seq) AS seq FROM ${mark.table} WHERE ${mark.counter} = ?`, user);
  await session.query(`DELETE FROM ${mark.table} WHERE ${mark.counter} = ? AND seq = ?`, user, String(last!['seq']));
}

async function whileLocked<Result>(
  running: RunningService,
  table: string,
  work: () => Promise<Result>,
): Promise<Result> {
  const { database } = running;
  const locker = database.connect();
  await locker.query(database.isPostgres ? `BEGIN; LOCK TABLE ${table}` : `LOCK TABLES ${table} WRITE`);
  try {
    return await work();
  } finally {
    await locker.query(database.isPostgres ? 'COMMIT' : 'UNLOCK TABLES');
  }
}

async function expectEqual(running: RunningService, user: string, devices: readonly Device[]): Promise<void> {
  const table = await running.messagesOf(user);
  for (const { messages } of devices)
    expect(messages, violation('a device differs from the table')).to.deep.equal(table);
}

async function lastSeqOf({ routes, database }: RunningService, user: string): Promise<bigint> {
  const { table, counter } = routes.mark;
  const [last] = await database.admin.query(`SELECT MAX(seq) AS seq FROM ${table} WHERE ${counter} = ?`, user);
  return BigInt(last!['seq'] as string);
}

/** Waits until the service has sent nothing to its database for a second. */
async function untilQuiet(running: RunningService): Promise<void> {
  await until('the service is idle', QUERY_LIMIT_MS, async () => {
    const before = running.packetCount;
    await pause(1_000);
    return running.packetCount === before || undefined;
  });
}
