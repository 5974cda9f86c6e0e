import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { untilReady } from '../harness/cluster/fronted-clusters.ts';
import { RespClient } from '../harness/interfaces/resp.ts';
import { run } from '../harness/processes/run.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { violation } from '../harness/violation.ts';
import { LANGUAGES } from './languages.ts';

const LIMIT_MS = 600_000;
/** The lines of the page that hold this number seed their counter with it. */
const SEED = 7_000n;

/** The table "Code that you already have": its name and language, and the code in each further column. */
const PATTERNS = (
  readFileSync(join(projectRoot, 'docs/redis.md'), 'utf8').split('## Code that you already have')[1] ?? ''
)
  .split('\n## ')[0]!
  .split('\n')
  .flatMap((row) => {
    const [, name, language] = /^\| (.+?) \((\w+)\) \|/.exec(row) ?? [];
    const [works = [], refused = [], instead = []] = row
      .split(/ \|(?= |$)/)
      .slice(1)
      .map((cell) => [...cell.matchAll(/`(.+?)`/g)].map(([, code = '']) => code));
    return name === undefined ? [] : [{ name, language, refused, served: [...works, ...instead] }];
  });

/**
 * Each language has a program that takes a URL, a key and lines of code. It runs them with the real framework, and
 * prints `ok` and the value of each, or `error` and a message.
 */
describe('the patterns of docs/redis.md', function () {
  this.timeout(LIMIT_MS);
  let cluster: TestCluster;
  const addressOf = (node: string): string => cluster.addressOf(node, 'redisListen');

  before(async () => {
    cluster = await TestCluster.start({
      stores: 3,
      allocs: 1,
      gateways: 1,
      extraPorts: ['redisListen'],
      allocConfig: { redisIgnoreExpire: true, limits: { advanceMax: 2 ** 46 } },
    });
    await untilReady(addressOf('gateway-1'));
  });
  after(() => cluster?.dispose());

  it('include Django, Rails, Laravel, Spring and Redisson', () => {
    expect(PATTERNS.map(({ name }) => name)).to.include.members(['Django', 'Rails', 'Laravel', 'Spring', 'Redisson']);
  });

  for (const { name, language: languageName, refused, served } of PATTERNS) {
    it(`${name}: unsupported calls get REFUSED, the rest increasing numbers above the seed`, async function () {
      const language = LANGUAGES.find((each) => each.name === languageName)!;
      try {
        await language.fetch();
      } catch (error) {
        skip(this, `the libraries of ${name} could not be fetched: ${messageOf(error)}`);
      }
      await language.build?.();
      const seeds = served.filter((line) => line.includes(String(SEED)));
      const takers = served.filter((line) => !seeds.includes(line));
      // The second seed must not take the counter back.
      const lines = [...refused, ...seeds, ...takers, ...seeds, ...takers];
      const output = await run(language.patterns!(`redis://${addressOf('gateway-1')}`, name, lines));
      const results = output.split('\n').filter((line) => /^(ok|error)\b/.test(line));
      expect(results, output).to.have.length(lines.length);
      expect([refused.length > 0, takers.length > 0]).to.deep.equal([true, true]);
      let last = seeds.length === 0 ? 0n : SEED;
      for (const [at, line] of lines.entries()) {
        expect(results[at], line).to.match(at < refused.length ? /^error .*REFUSED/ : /^ok/);
        if (!takers.includes(line)) continue;
        const seq = BigInt(results[at]!.slice('ok '.length));
        expect(seq > last, violation(`${line} gave ${seq} after ${last}`)).to.equal(true);
        last = seq;
      }
    });
  }

  it('EXPIRE in MULTI succeeds on a node with redisIgnoreExpire, and gets REFUSED without it', async () => {
    const commands = ['MULTI', 'INCR order:20300101', 'EXPIRE order:20300101 172800', 'EXEC'];
    expect((await ask('alloc-1', commands)).at(-1)).to.have.property('1', 1n);
    const [, , refusal, end] = await ask('gateway-1', commands);
    expect(refusal).to.match(/^-REFUSED .*redisIgnoreExpire/);
    expect(end).to.match(/^-EXECABORT/);
  });

  for (const seed of [1_893_456_000_000n, 20_300_101_000_001n, 2n ** 46n]) {
    it(`a single SET NX seeds a counter with ${seed} if limits.advanceMax allows it`, async () => {
      const key = `seeded/${seed}`;
      expect(await ask('gateway-1', [`SET ${key} ${seed} NX`, `INCR ${key}`])).to.deep.equal([null, seed + 1n]);
    });
  }

  async function ask(node: string, commands: readonly string[]) {
    const redis = new RespClient(addressOf(node));
    return Promise.all(redis.pipeline(commands)).finally(() => redis.socket.destroy());
  }
});
