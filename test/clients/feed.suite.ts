import { systemClock } from '../../src/base/clock.ts';
import { messageOf } from '../../src/base/errors.ts';
import { SeqClient } from '../../src/client/client.ts';
import { TIMEOUT_MAX_MS } from '../../src/client/options.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { KEY_SCENARIOS } from '../harness/feed/fault-scenarios.ts';
import { mappedCounterOf, openNodeFeed } from '../harness/feed/node-feed.ts';
import { FEED_SCENARIOS } from '../harness/feed/scenarios.ts';
import { type Backend, Scene } from '../harness/feed/scene.ts';
import { skip } from '../harness/skip.ts';
import { scaled } from '../harness/slowdown.ts';
import { DrivenFeed } from './feed/driver.ts';
import { LANGUAGES } from './languages.ts';
import { Library } from './library.ts';

const LIMIT_MS = 900_000;
/** The longest scenario first advances a counter to 2^53, which takes 8,192 commits. */
const SCENARIO_LIMIT_MS = Math.min(scaled(120_000), TIMEOUT_MAX_MS);
const ADVANCE_MAX = 2 ** 46;
/** In these, an unshared sync reads on its caller's own thread or goroutine. */
const AWAIT_SLOW_READS = ['Python', 'Go', 'Java'];

describe('feed', function () {
  this.timeout(LIMIT_MS);
  let cluster: TestCluster;
  let client: SeqClient;

  before(async () => {
    const allocConfig = { limits: { advanceMax: ADVANCE_MAX, uidLiftPerSecond: 0, sectionLiftPerSecond: 0 } };
    const extraPorts = ['redisListen', 'adminListen'] as const;
    cluster = await TestCluster.start({ stores: 1, allocs: 1, gateways: 1, extraPorts, allocConfig });
    client = await SeqClient.connect({ endpoints: cluster.endpoints });
  });

  after(async () => {
    await client?.close();
    await cluster?.dispose();
  });

  describe('in Node', () => {
    const warnings: string[] = [];
    const write = () => own.key('other').write(() => undefined);
    let own: SeqClient;

    beforeEach(
      () => void (own = SeqClient.lazy({ endpoints: cluster.endpoints, onWarning: (text) => warnings.push(text) })),
    );
    afterEach(() => own.close());
    declareScenarios('Node', async (table, settings) => openNodeFeed(own, table, { ...settings, warnings, write }));
  });

  for (const language of LANGUAGES)
    for (const [name, command] of Object.entries(language.feeds ?? {}))
      describe(`in ${name}`, () => {
        let library: Library;
        const feeds: DrivenFeed[] = [];

        before(async function () {
          await language.fetch().catch((error: unknown) => skip(this, messageOf(error)));
          await language.build?.();
          library = new Library(command, `redis://${cluster.addressOf('gateway-1', 'redisListen')}`);
        });

        afterEach(() => feeds.splice(0).forEach((feed) => feed.dispose()));
        after(() => library?.kill());
        declareScenarios(name, async (table, settings) => {
          const feed = await DrivenFeed.open(library, table, settings);
          feeds.push(feed);
          return feed;
        });
      });

  function declareScenarios(name: string, open: Backend['open']): void {
    const awaitsSlowReads = AWAIT_SLOW_READS.includes(name);
    // The unit test of the Node client counts its frames.
    const commandCount = name === 'Node' ? undefined : countRedisCommands;
    // On the application's pool, Go sends INFO together with a command, to check the node's identity.
    const commandsPerQuestion = name === 'Go' ? 2 : 1;
    const backend = { clock: systemClock, scaled, awaitsSlowReads, commandCount, commandsPerQuestion, open, reserve };
    for (const [title, run] of Object.entries({ ...FEED_SCENARIOS, ...KEY_SCENARIOS }))
      it(title, () => run(new Scene(backend))).timeout(SCENARIO_LIMIT_MS);
  }

  async function countRedisCommands(): Promise<number> {
    const page = await fetch(`http://${cluster.addressOf('gateway-1', 'adminListen')}/metrics`);
    return Number(/^seqsvr_redis_commands_total (\d+)/m.exec(await page.text())?.[1]);
  }

  async function reserve(id: string): ReturnType<Backend['reserve']> {
    const counter = mappedCounterOf(client, id);
    if (id.startsWith('large/')) {
      for (let { seq } = await counter.current(); seq < 2n ** 53n;)
        seq = await counter.advance(seq + BigInt(ADVANCE_MAX), { timeoutMs: SCENARIO_LIMIT_MS });
      await counter.stable({ after: 2n ** 53n - 1n, waitMs: 30_000 });
    }
    const { id: reservation, seq } = await counter.reserve();
    return {
      seq,
      settle: () => counter.settle(reservation, { seq }),
      cancel: () => counter.settle(reservation, { seq, cancel: true }),
    };
  }
});
