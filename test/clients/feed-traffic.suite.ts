import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { runRandomTraffic } from '../harness/feed/random-traffic.ts';
import { type Backend, outcomeOf, Scene } from '../harness/feed/scene.ts';
import { markdownTable } from '../harness/markdown.ts';
import { scaled } from '../harness/slowdown.ts';
import { pause } from '../harness/until.ts';
import { buildFeedDrivers, startBackends } from './feed/backends.ts';
import { LOADS, measureCosts } from './feed/gap-costs.ts';

const LIMIT_MS = 900_000;
const OUTAGE_LIMIT_MS = 60_000;
const BETWEEN_FAULTS_MS = 2_000;
/** Both have a replica that lags, and no mark. The first has a counter that its ids share, the second shared reads. */
const SEEDS = { sync: 1, syncMany: 25 };

describe('a feed in every language', function () {
  this.timeout(LIMIT_MS);
  const cleanUps: (() => unknown)[] = [];
  let cluster: TestCluster;
  let backends: Map<string, Backend>;

  before(async function () {
    await buildFeedDrivers(this);
  });

  beforeEach(async () => {
    cluster = await TestCluster.start({ stores: 1, allocs: 2, gateways: 1, extraPorts: ['redisListen'] });
    await cluster.untilServing();
    const writer = await SeqClient.connect({ endpoints: cluster.endpoints, timeoutMs: OUTAGE_LIMIT_MS });
    cleanUps.push(() => writer.close());
    backends = startBackends(cluster, { node: 'gateway-1', writer, cleanUps });
  });

  afterEach(async () => {
    for (const cleanUp of cleanUps.splice(0)) await cleanUp();
    await cluster?.dispose();
  });

  for (const [call, seed] of Object.entries(SEEDS))
    it(`keeps all copies equal to the table with ${call} through drains and crashes (long)`, async () => {
      const faults = drainAndCrash();
      const outcomes = await inEach((scene) =>
        runRandomTraffic(scene, seed, { usesSyncMany: call === 'syncMany', faults }),
      );
      expect(outcomes.filter((outcome) => !outcome.endsWith(': ok'))).to.deep.equal([]);
    });

  it('loses rows in the same traffic if it trusts settles (long)', async () => {
    const faults = drainAndCrash();
    const outcomes = await inEach((scene) => runRandomTraffic(scene, SEEDS.sync, { trustSettles: true, faults }));
    await faults;
    expect(outcomes.filter((outcome) => !outcome.includes('a copy differs'))).to.deep.equal([]);
  });

  it('costs few deliveries and queries behind edited and filtered rows (long)', async () => {
    const measured = [];
    for (const [name, backend] of backends) {
      const scene = new Scene(backend);
      const feed = await scene.open({ hasMark: false, pageSize: 500, concurrency: 8 });
      const measure = (load: keyof typeof LOADS) => measureCosts(scene, feed, `${scene.a}/${load}`, LOADS[load]);
      const [appends, edits, filtered, busy] = await Promise.all([
        measure('appends'),
        measure('edits'),
        measure('filtered'),
        measure('busy'),
      ]);
      const figures = {
        'appends: deliveries': [appends.deliveries, 1.1],
        'appends: queries': [appends.queries, 1.1],
        '20 % edits: deliveries': [edits.deliveries, 2],
        'half filtered: deliveries': [filtered.deliveries, 2.2],
        'half filtered: queries': [filtered.queries, 6],
        '100 writes a second: median delay (ms)': [busy.medianDelayMs, scaled(300)],
      } as const;
      measured.push({ name, figures: Object.entries(figures) });
    }
    const rows = measured.map(({ name, figures }) => [name, ...figures.map(([, [value]]) => value.toPrecision(3))]);
    console.log(markdownTable(['feed', ...measured[0]!.figures.map(([title]) => title)], rows));
    for (const { name, figures } of measured)
      for (const [title, [value, goal]] of figures) expect(value, `${name}, ${title}`).to.be.at.most(goal);
  });

  /** Runs a scenario in all languages at once, so that they meet the same faults. */
  function inEach(run: (scene: Scene) => Promise<void>): Promise<string[]> {
    const outcomeIn = (backend: Backend) => outcomeOf(run(new Scene(backend)));
    return Promise.all([...backends].map(async ([name, backend]) => `${name}: ${await outcomeIn(backend)}`));
  }

  /** Every counter is handed off and loses its owner at least once, and every library loses its gateway. */
  async function drainAndCrash(): Promise<void> {
    await pause(BETWEEN_FAULTS_MS);
    for (const end of ['stop', 'kill'] as const)
      for (const name of [...cluster.allocNames, 'gateway-1']) {
        await pause(BETWEEN_FAULTS_MS);
        await cluster[end](name);
        await cluster.start(name);
      }
  }
});
