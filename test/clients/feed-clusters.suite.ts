import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { positionOf, SeqClient } from '../../src/client/client.ts';
import { type ClusterOptions, TestCluster } from '../harness/cluster/cluster.ts';
import { type Backend, type Cursors, namesOf, outcomeOf, Scene } from '../harness/feed/scene.ts';
import { after as cursorsAfter, rowsById, SYNC_MANY_SCENARIOS } from '../harness/feed/sync-many-scenarios.ts';
import { PREVIOUS_RELEASE, releasedOrSkip } from '../harness/releases/released.ts';
import { scaled } from '../harness/slowdown.ts';
import { until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { buildFeedDrivers, startBackends } from './feed/backends.ts';

const LIMIT_MS = 900_000;
/** The takeover must outlast several calls, in each of which a gateway or a client waits for the owner. */
const LONG_LEASE = '25s';
const TAKEOVER_LIMIT_MS = scaled(90_000);
const ONE_NODE: ClusterOptions = { stores: 1, allocs: 1, combined: true, extraPorts: ['redisListen'] };
/** Random traffic takes long, and depends on nothing that differs between these clusters. */
const SCENARIOS = Object.entries(SYNC_MANY_SCENARIOS).filter(([title]) => !title.includes('keeps all copies equal'));

describe('syncMany', function () {
  this.timeout(LIMIT_MS);
  let cluster: TestCluster | undefined;
  let client: SeqClient;
  const cleanUps: (() => unknown)[] = [];

  before(async function () {
    await buildFeedDrivers(this);
  });

  afterEach(async () => {
    for (const cleanUp of cleanUps.splice(0)) await cleanUp();
    await cluster?.dispose();
    cluster = undefined;
  });

  it('keeps its rules in every language on one node', async () => {
    await runScenarios(await start(ONE_NODE), 'alloc-1');
  });

  it('keeps its rules in every language on a standby of three machines', async () => {
    const started = await start({ small: true });
    const active = await started.active();
    await runScenarios(started, started.allocNames.find((name) => name !== active)!);
  });

  it(`fails with PROTOCOL on a node of ${PREVIOUS_RELEASE.version}, except in Node`, async function () {
    const { main } = await releasedOrSkip(this, PREVIOUS_RELEASE);
    for (const [name, backend] of backendsOf(await start({ ...ONE_NODE, program: main }), 'alloc-1')) {
      const { a, open, write } = new Scene(backend);
      await write(a, 'old');
      const feed = await open();
      const outcomes = {
        sync: await outcomeOf(feed.sync(a, '0')),
        follow: await outcomeOf(feed.follow(a, '0').next()),
        syncMany: await outcomeOf(feed.syncMany({ [a]: '0' })),
      };
      const expected = name === 'Node' ? 'ok' : 'PROTOCOL';
      expect(outcomes, name).to.include({ sync: expected, syncMany: expected });
      // A follow that only subscribes sends no command that the node lacks.
      expect(outcomes.follow, name).to.be.oneOf(['ok', expected]);
    }
  });

  it('serves the other ids in every language while an owner is down, and its ids afterwards', async () => {
    const options = { stores: 1, allocs: 2, gateways: 1, storeConfig: { lease: LONG_LEASE } };
    const started = await start({ ...options, extraPorts: ['redisListen'] });
    await started.untilServing();
    const [up, down] = await Promise.all(started.allocNames.map(idOwnedBy));
    const devices = [];
    for (const [name, backend] of backendsOf(started, 'gateway-1')) {
      const { open, write } = new Scene(backend);
      const cursors: Cursors = { [up!]: await write(up!, 'old'), [down!]: await write(down!, 'old') };
      const [, newSeq] = await Promise.all([write(up!, 'new'), write(down!, 'new')]);
      devices.push({ name, cursors, newSeq, feed: await open({ mapsIds: true }) });
    }
    await started.kill(started.allocNames[1]!);
    await Promise.all(
      devices.map(async ({ name, cursors, newSeq, feed }) => {
        const first = await feed.syncMany(cursors);
        const errors = first.errors.map(({ id, argument }) => [id, argument]);
        expect(rowsById(first), name).to.deep.equal({ [up!]: 'new' });
        expect(errors, name).to.deep.equal([[down, undefined]]);
        let saved = cursorsAfter(cursors, first);
        const received = new Set<string>();
        await until(`the cursor of ${name} passes the row`, TAKEOVER_LIMIT_MS, async () => {
          const result = await feed.syncMany(saved);
          saved = cursorsAfter(saved, result);
          for (const page of result.pages.filter(({ id }) => id === down))
            for (const row of namesOf(page)) received.add(row);
          return BigInt(positionOf(saved[down!])) >= BigInt(newSeq) ? true : undefined;
        });
        expect([...received], violation(`${name} missed a row`)).to.deep.equal(['new']);
      }),
    );
  });

  async function start(options: ClusterOptions): Promise<TestCluster> {
    cluster = await TestCluster.start(options);
    client = await SeqClient.connect({ endpoints: cluster.endpoints });
    cleanUps.push(() => client.close());
    return cluster;
  }

  async function runScenarios(started: TestCluster, node: string): Promise<void> {
    for (const [name, backend] of backendsOf(started, node))
      for (const [title, run] of SCENARIOS)
        await run(new Scene(backend)).catch((error: unknown) => {
          throw new Error(`in ${name}, ${title}: ${messageOf(error)}`, { cause: error });
        });
  }

  function backendsOf(started: TestCluster, node: string): Map<string, Backend> {
    return startBackends(started, { node, writer: client, cleanUps });
  }

  /** Returns the id of a uid that an AllocSvr owns. */
  async function idOwnedBy(name: string): Promise<string> {
    const address = cluster!.addressOf(name);
    const last = Number(client.status().uids!.last);
    return until(`${name} owns a uid`, TAKEOVER_LIMIT_MS, async () => {
      const uid = Math.floor(Math.random() * last);
      await client.current(uid);
      return client.owner(uid)?.address === address ? `uid:${uid}` : undefined;
    });
  }
});
