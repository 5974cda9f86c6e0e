import { cpSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.js';
import { TestCluster } from '../harness/cluster/cluster.js';
import { run } from '../harness/processes/run.js';
import { makeScratch } from '../harness/scratch.js';
import { skip } from '../harness/skip.js';
import { QUICK_GO } from './languages/go.js';
import { FETCH_LIMIT_MS, HERE, LIBRARIES } from './languages/language.js';

const LIMIT_MS = 900_000;
const LIBRARY = join(LIBRARIES, 'go');
const GO_REDIS = 'github.com/redis/go-redis/v9';
/** The go command fetches a toolchain that is not the installed one. */
const VERSIONS = [
  { go: '1.26.8', goRedis: goRedisOf(LIBRARY) },
  { go: '1.27.3', goRedis: goRedisOf(join(HERE, 'go')) },
];

describe('the Go library', function () {
  this.timeout(LIMIT_MS).slow(LIMIT_MS);

  it('has a README with the tested versions, and with the code that the pgx application runs', () => {
    const page = readFileSync(join(LIBRARY, 'README.md'), 'utf8');
    const functions = readFileSync(join(HERE, 'go/application/patterns.go'), 'utf8').match(/^func .*?^}/gms);
    expect(page.match(/^func .*?^}/gms)).to.deep.equal(functions);
    for (const { go, goRedis } of VERSIONS)
      expect(page).to.include(`Go ${go.replace(/\.\d+$/, '')} with go-redis ${goRedis}`);
  });

  for (const { go, goRedis } of VERSIONS) {
    describe(`on Go ${go} with go-redis ${goRedis} (long)`, () => {
      const env = { ...QUICK_GO, GOTOOLCHAIN: `go${go}` };
      let copy: ReturnType<typeof makeScratch>;
      let cluster: TestCluster | undefined;

      before(async function () {
        copy = makeScratch('go-library');
        cpSync(LIBRARY, copy.folder, { recursive: true });
        cpSync(join(HERE, 'go/live_test.go'), join(copy.folder, 'live/live_test.go'));
        await run(['go', 'get', `${GO_REDIS}@v${goRedis}`], { cwd: copy.folder, env, limitMs: FETCH_LIMIT_MS }).catch(
          (error: unknown) => skip(this, `these versions could not be fetched: ${messageOf(error)}`),
        );
      });

      after(async () => {
        await cluster?.dispose();
        copy.dispose();
      });

      it('passes its unit tests', () => run(['go', 'test', '-vet=off', '.'], { cwd: copy.folder, env }));

      it('passes its tests against a cluster', async () => {
        const storeConfig = { geometry: { firstUid: 0, lastUid: 599, uidsPerSection: 100 }, writeTimeout: '2s' };
        cluster = await TestCluster.start({
          stores: 1,
          allocs: 1,
          gateways: 1,
          extraPorts: ['redisListen'],
          storeConfig,
        });
        const nodes = {
          SEQSVR_URL: `redis://${cluster.addressOf('gateway-1', 'redisListen')}`,
          OWNER_PID: String(cluster.pidOf('alloc-1')),
        };
        await run(['go', 'test', '-vet=off', './live'], { cwd: copy.folder, env: { ...env, ...nodes } });
      });
    });
  }
});

function goRedisOf(module: string): string {
  return new RegExp(`${GO_REDIS} v(\\S+)`).exec(readFileSync(join(module, 'go.mod'), 'utf8'))![1]!;
}
