import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { SeqClient } from '../../src/client/client.ts';
import { DEFAULT_WRITE_TIMEOUT_MS, stableAfterMsOf } from '../../src/model/stable.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { startBalancerOfAllPorts } from '../harness/cluster/balancers.ts';
import { keysOf, TlsCluster } from '../harness/cluster/fronted-clusters.ts';
import { freePorts, portOf } from '../harness/ports.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import type { Command, Env } from '../harness/processes/run.ts';
import { pause, until } from '../harness/until.ts';
import { skip } from '../harness/skip.ts';
import { violation } from '../harness/violation.ts';
import { NODE_FAULTS, strikeNode } from './faults.ts';
import { holdFirstReservation } from './hold-reservation.ts';
import { LANGUAGES, trustIn } from './languages.ts';
import { Library, PROMPT_MS } from './library.ts';

const SETUP_LIMIT_MS = 900_000;
/** Outlasts a process's start, and an outage with the write timeout after it. */
const PATIENT_MS = 45_000;
/** How long a test listens for something that must not happen. */
const QUIET_MS = 500;
/** A dead AllocSvr's counters are served again after no less than its lease. */
const LEASE_MS = 2_000;

interface Subject {
  readonly name: string;
  readonly command: Command;
  readonly library: Library;
}

describe('the libraries for Go, Python and Java, behind HAProxy and two gateways', function () {
  this.timeout(180_000).slow(60_000);
  const subjects: Subject[] = [];
  const absences: string[] = [];
  const stops: (() => Promise<void>)[] = [];
  let cluster: TestCluster;
  let client: SeqClient;
  let front: string;
  let nameCount = 0;

  const newKey = (): string => `входящие/${(nameCount += 1)}`;

  function start(command: Command, url: string, env?: Env): Library {
    const library = new Library(command, url, env);
    stops.push(() => library.kill());
    return library;
  }

  /** Plays a situation with all libraries at once. */
  async function withEach(play: (library: Library, subject: Subject) => Promise<unknown>): Promise<void> {
    const failureOf = (subject: Subject) =>
      play(subject.library, subject).then(
        () => [],
        (error: unknown) => [`${subject.name}: ${(error as Error).stack}\n${subject.library.errorText}`],
      );
    const failures = (await Promise.all(subjects.map(failureOf))).flat();
    expect(failures.length, failures.join('\n')).to.equal(0);
  }

  function itEach(title: string, play: (library: Library, subject: Subject) => Promise<unknown>): void {
    it(title, () => withEach(play));
  }

  /** Starts a further process of a library, whose first reserve gets its reply late or never. */
  async function behindHold({ command }: Subject, hold: { until: Promise<unknown>; isLost?: boolean }) {
    const [port = 0] = await freePorts(1);
    stops.push(await holdFirstReservation({ ...hold, port, targetPort: portOf(front) }));
    return start(command, `redis://127.0.0.1:${port}`);
  }

  const untilReserved = (key: string) =>
    until(`${key} is reserved`, PATIENT_MS, async () => (await client.key(key).stability()).latest > 0n || undefined);

  before(async function () {
    this.timeout(SETUP_LIMIT_MS);
    const haproxy = findProgram('haproxy') ?? skip(this, 'haproxy is not installed');
    const commands = new Map<string, Command>();
    for (const { name, fetch, build, library } of LANGUAGES) {
      if (library === undefined) continue;
      const why = await fetch().then(() => undefined, messageOf);
      if (why !== undefined) absences.push(`the libraries of ${name} could not be fetched: ${why}`);
      else commands.set(name, await Promise.resolve(build?.()).then(() => library));
    }
    if (commands.size === 0) skip(this, 'no language could be fetched');
    const extraPorts = ['httpListen', 'redisListen', 'adminListen'] as const;
    const storeConfig = { geometry: { firstUid: 0, lastUid: 599, uidsPerSection: 100 } };
    cluster = await TestCluster.start({ stores: 1, allocs: 2, gateways: 2, extraPorts, storeConfig });
    stops.push(() => cluster.dispose());
    const balancer = await startBalancerOfAllPorts(haproxy, cluster);
    stops.push(() => balancer.stop());
    front = balancer.addresses.redis;
    client = await SeqClient.connect({ endpoints: cluster.endpoints, timeoutMs: PATIENT_MS });
    stops.push(() => client.close());
    for (const [name, command] of commands)
      subjects.push({ name, command, library: start(command, `redis://${front}`) });
    // Readers of a new cluster wait for one write timeout.
    await pause(stableAfterMsOf({ writeTimeoutMs: DEFAULT_WRITE_TIMEOUT_MS }));
  });

  afterEach(() => {
    for (const { library } of subjects) library.answerReadsAutomatically();
  });

  after(async () => {
    for (const stop of stops.toReversed()) await stop();
  });

  it('runs with all three libraries', function () {
    if (absences.length > 0) skip(this, absences.join('; '));
    expect(subjects).to.have.length(3);
  });

  itEach('next allocates for keys and uids, and fails immediately for an invalid uid', async (library) => {
    const [key, uid] = [newKey(), (nameCount += 1)];
    await Promise.all([client.key(key).advance(5_000n), client.uid(uid).advance(7_000n)]);
    await library.begin('next', key).expect('ok 5001');
    await library.begin('next', uid).expect('ok 7001');
    expect(await library.begin('next', 600).take()).to.match(/^error .*INVALID_ARGUMENT/);
  });

  itEach('writes one record for many counters, and their readers get it only after the commit', async (library) => {
    const [one, other] = [nameCount + 1, (nameCount += 2)];
    await library.commit(other);
    const reader = library.begin('follow', one, 0);
    const write = library.begin('write', one, other, one);
    await write.expect('store 1 2 1');
    await pause(QUIET_MS);
    expect(reader.events, violation('a reader passed an open write')).to.deep.equal([]);
    write.reply('ok');
    await write.expect('ok 1 2 1');
    await reader.expect('read 0 1 1', 'ok');
    expect(await library.begin('write', one, newKey()).take()).to.match(/^error .*only keys or only uids/);
  });

  itEach('unblocks readers of the valid counters when a multi-counter write fails', async (library) => {
    const member = (nameCount += 1);
    expect(await library.begin('write', member, 600).take()).to.match(/^error .*INVALID_ARGUMENT/);
    await library.begin('follow', member, 0).readUpTo(0n, await library.commit(member));
  });

  for (const [outcome, result] of [
    ['ok', 'ok 1'],
    ['rollBack', 'error rolledBack'],
  ] as const) {
    itEach(`unblocks readers after '${outcome}' even if the caller cancelled the write`, async (library) => {
      const key = newKey();
      const write = library.begin('write', key);
      await write.expect('store 1');
      write.hangUp();
      write.reply(outcome);
      await write.expect(result);
      await library.begin('follow', key, 0).expect('read 0 1 1', 'ok');
    });
  }

  itEach('cancels a reservation whose reply arrives after the caller cancelled', async (library, subject) => {
    // Nothing can interrupt a thread of Python.
    if (subject.name === 'Python') return;
    const key = newKey();
    const left = untilReserved(key).then(() => {
      write.hangUp();
      return pause(QUIET_MS);
    });
    const write = (await behindHold(subject, { until: left })).begin('write', key);
    expect(await write.take(PATIENT_MS)).to.match(/^error .*(canceled|Interrupted)/);
    await library.begin('follow', key, 0).expect('read 0 1 1', 'ok');
  });

  itEach(
    'gets the same numbers for a reserve whose reply was lost, so that no reader waits',
    async (library, subject) => {
      const keys = Array.from({ length: 50 }, newKey);
      const unlucky = await behindHold(subject, { until: untilReserved(keys.at(-1)!), isLost: true });
      await unlucky.begin('write', ...keys).expect(`store${' 1'.repeat(keys.length)}`, 'ok', PATIENT_MS);
      await library.begin('follow', keys[0]!, 0).expect('read 0 1 1', 'ok');
    },
  );

  itEach('followEarly delivers records that follow a write with an unknown outcome', async (library) => {
    const key = newKey();
    const [early, plain] = [library.begin('followEarly', key, 0), library.begin('follow', key, 0)];
    await pause(QUIET_MS);
    const writes = [];
    for (const seq of [1, 2, 3]) await writes[writes.push(library.begin('write', key)) - 1]!.expect(`store ${seq}`);
    writes[0]!.reply('fail');
    for (const write of [writes[2]!, writes[1]!]) {
      write.reply('ok');
      await early.expect('read 0 0 3', 'ok');
    }
    expect(plain.events).to.deep.equal([]);
    await plain.expect('read 0 3 3', 'ok', PATIENT_MS);
  });

  itEach("write stores a late record again, and reports 'late' if the retry rolls back", async (library) => {
    const play = async (outcome: 'ok' | 'rollBack', result: string): Promise<void> => {
      const key = newKey();
      const write = library.begin('write', key);
      await write.expect('store 1');
      await library.begin('follow', key, 0).expect('read 0 1 1', 'ok', PATIENT_MS);
      write.reply('ok');
      await write.expect('store 2', outcome);
      await write.expect(result);
    };
    await Promise.all([play('ok', 'ok 2'), play('rollBack', 'error late')]);
  });

  itEach('shows the owner a write that has failed after its number expired', async (library) => {
    const key = newKey();
    const write = library.begin('write', key);
    await write.expect('store 1');
    await library.begin('follow', key, 0).expect('read 0 1 1', 'ok', PATIENT_MS);
    write.reply('fail');
    expect(await write.take()).to.match(/^error/);
    const { stdout } = await cluster.run(
      'seq',
      'stable',
      '--key',
      key,
      '-o',
      'json',
      '--endpoints',
      cluster.endpoints.join(),
    );
    expect(JSON.parse(stdout).verdict.cause).to.equal('slowWriter');
  });

  itEach('follow retries a failed read', async (library) => {
    const key = newKey();
    await library.commit(key);
    const reader = library.begin('follow', key, 0);
    for (const outcome of ['fail', 'fail', 'ok'] as const) await reader.expect('read 0 1 1', outcome);
    await reader.readUpTo(1n, await library.commit(key));
  });

  itEach('keeps a cursor per follower of a counter, so a slow one delays no other', async (library) => {
    const key = newKey();
    await library.commit(key);
    const slow = library.begin('follow', key, 0);
    await slow.expect('read 0 1 1');
    const quick = library.begin('follow', key, 1);
    await quick.readUpTo(1n, await library.commit(key));
    await quick.readUpTo(2n, await library.commit(key));
    const joining = library.begin('follow', key, 2);
    await joining.expect('read 2 3 3', 'ok');
    slow.reply('ok');
    await slow.expect('read 1 3 3', 'ok');
    for (const reader of [slow, quick]) reader.hangUp();
    await joining.readUpTo(3n, await library.commit(key));
    joining.hangUp();
    await library.begin('follow', key, 3).expect('read 3 4 4', 'ok');
    expect([...slow.events, ...quick.events]).to.deep.equal([]);
  });

  itEach(
    'rejects a cursor above its counter, and an invalid counter, and serves the other readers',
    async (library) => {
      const key = newKey();
      const good = library.begin('follow', key, 0);
      await library.begin('follow', key, 1_000_000).expect('error cursorAhead');
      for (const invalid of [600, 'k'.repeat(513), 'k'.repeat(2 ** 21)])
        expect(await library.begin('follow', invalid, 0).take()).to.match(/^error .*INVALID_ARGUMENT/);
      await good.readUpTo(0n, await library.commit(key));
    },
  );

  itEach('writes while it follows 3,000 inboxes', async (library) => {
    const keys = Array.from({ length: 3_000 }, newKey);
    const readers = keys.map((key) => library.begin('follow', key, 0));
    await readers.at(-1)!.readUpTo(0n, await library.commit(keys.at(-1)!));
    expect(readers.flatMap(({ events }) => events)).to.deep.equal([]);
  });

  for (const fault of NODE_FAULTS) {
    it(`settles an open write and keeps following through a ${fault} of each gateway`, async () => {
      const places = new Map(
        subjects.map(({ library }) => {
          const key = newKey();
          return [library, { key, reader: library.begin('follow', key, 0), cursor: 0n }];
        }),
      );
      for (const node of cluster.gatewayNames) {
        const writes = new Map([...places].map(([library, { key }]) => [library, library.begin('write', key)]));
        await withEach(async (library) => expect(await writes.get(library)!.take(PATIENT_MS)).to.match(/^store/));
        const heal = await strikeNode(cluster, { fault, node });
        try {
          await withEach(async (library) => {
            const [place, write] = [places.get(library)!, writes.get(library)!];
            let event = 'store';
            // A settle that waits for a frozen gateway may be late.
            for (; event.startsWith('store'); event = await write.take(PATIENT_MS)) write.reply('ok');
            expect(event).to.match(/^ok/);
            const seq = await library.commit(place.key, PATIENT_MS);
            place.cursor = await place.reader.readUpTo(place.cursor, seq, PATIENT_MS);
          });
        } finally {
          await heal();
        }
      }
    });
  }

  it("serves a healthy AllocSvr's inboxes while another is dead, and the dead one's afterwards", async () => {
    const [doomedKey, sparedKey] = await Promise.all([keysOf(cluster, 'alloc-1'), keysOf(cluster, 'alloc-2')]);
    const places = new Map(
      subjects.map(({ library }) => {
        const keys = [doomedKey(newKey()), sparedKey(newKey())] as const;
        return [library, keys.map((key) => ({ key, reader: library.begin('follow', key, 0) }))];
      }),
    );
    await withEach(async (library) => {
      for (const { key, reader } of places.get(library)!)
        await reader.readUpTo(0n, await library.commit(key, PATIENT_MS), PATIENT_MS);
    });
    await cluster.kill('alloc-1');
    await withEach(async (library) => {
      const [doomed, spared] = places.get(library)!;
      const [seq] = await Promise.all([
        library.commit(doomed!.key, PATIENT_MS),
        library.commit(spared!.key, LEASE_MS).then((seq) => spared!.reader.readUpTo(1n, seq, LEASE_MS)),
      ]);
      await doomed!.reader.readUpTo(1n, seq, PATIENT_MS);
    });
  });

  it('writes and follows over TLS with a token, and gets UNAUTHENTICATED with a wrong one', async () => {
    const secure = await TlsCluster.prepare();
    stops.push(() => secure.cluster.dispose());
    const env = await trustIn(secure.caFile, { hasJava: subjects.some(({ name }) => name === 'Java') });
    await secure.start();
    await withEach(async (_library, { command }) => {
      const [library, key] = [start(command, secure.urlOf('gateway-1'), env), newKey()];
      await library.begin('follow', key, 0).readUpTo(0n, await library.commit(key, PATIENT_MS), PATIENT_MS);
      const stranger = start(command, secure.urlOf('gateway-1', 'wrong'), env);
      expect(await stranger.begin('next', key).take(3 * PROMPT_MS)).to.match(/^error .*UNAUTHENTICATED/);
      expect(await stranger.begin('follow', key, 0).take(PATIENT_MS)).to.match(/^error .*UNAUTHENTICATED/);
    });
  });
});
