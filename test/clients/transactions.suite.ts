import { randomUUID } from 'node:crypto';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { SeqClient } from '../../src/client/client.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { skip } from '../harness/skip.ts';
import { until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { LANGUAGES } from './languages.ts';
import { Library } from './library.ts';
import { play, ScriptedTransaction } from './transactions/driver.ts';
import { RETRIES, SCENARIOS, type Scene, WRITE_TIMEOUT_MS } from './transactions/scenarios.ts';

const LIMIT_MS = 900_000;
const PATIENT_MS = 60_000;

describe('transaction', function () {
  this.timeout(LIMIT_MS);
  let cluster: TestCluster;
  let client: SeqClient;

  before(async () => {
    const storeConfig = { writeTimeout: `${WRITE_TIMEOUT_MS}ms` };
    cluster = await TestCluster.start({ stores: 1, allocs: 1, gateways: 1, extraPorts: ['redisListen'], storeConfig });
    client = await SeqClient.connect({ endpoints: cluster.endpoints });
  });

  after(async () => {
    await client?.close();
    await cluster?.dispose();
  });

  for (const language of LANGUAGES)
    for (const [name, command] of Object.entries(language.transactions ?? {}))
      describe(`in ${name}`, () => {
        let library: Library;

        before(async function () {
          await language.fetch().catch((error: unknown) => skip(this, messageOf(error)));
          await language.build?.();
          const url = `redis://${cluster.addressOf('gateway-1', 'redisListen')}`;
          library = new Library(command, url, { SEQSVR_ENDPOINTS: cluster.addressOf('gateway-1') });
          // The first connections must not use up the time of a scenario's numbers.
          for (const caller of ['same', 'other']) {
            const write = library.begin('write', '-', caller, randomUUID());
            await write.take(PATIENT_MS).catch(() => expect.fail(library.errorText));
            await play(write, 'ok', 'ok');
          }
        });

        after(() => library?.kill());

        for (const [title, run] of Object.entries({ ...SCENARIOS, ...(language.name !== 'Python' && RETRIES) }))
          it(title, async () => run(await sceneOf(library)));
      });

  async function sceneOf(library: Library): Promise<Scene> {
    const startMs = performance.now();
    return {
      tx: await ScriptedTransaction.begin(library),
      a: randomUUID(),
      b: randomUUID(),
      async expectHeld(...keys) {
        const answers = await Promise.all(keys.map(isPassed));
        expect(performance.now() - startMs, 'the machine is too slow to tell').to.be.below(WRITE_TIMEOUT_MS);
        expect(answers, violation('readers passed a record that can still commit')).to.not.include(true);
      },
      async expectFree(...keys) {
        for (const key of keys) await untilPassed(key, WRITE_TIMEOUT_MS / 4);
      },
      untilPassed: (key) => untilPassed(key, PATIENT_MS),
      whileFrozen(during) {
        cluster.signal('gateway-1', 'SIGSTOP');
        return during().finally(() => cluster.signal('gateway-1', 'SIGCONT'));
      },
    };
  }

  async function untilPassed(key: string, limitMs: number): Promise<void> {
    await until('readers can pass the number', limitMs, async () => (await isPassed(key)) || undefined);
  }

  async function isPassed(key: string): Promise<boolean> {
    const { stable, latest } = await client.key(key).stability();
    return latest > 0n && stable === latest;
  }
});
