import { expect } from 'chai';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { startPrimaryBalancer } from '../harness/cluster/balancers.ts';
import { History } from '../harness/history/history.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { skip } from '../harness/skip.ts';
import { pause } from '../harness/until.ts';
import { Driver } from './driver.ts';
import { Caller, workThrough } from './faults.ts';
import { LANGUAGES } from './languages.ts';

/** HAProxy notices the new active node within 2 s, and the standby closes connections 9 s later. */
const MOVED_MS = 14_000;
/** The libraries that docs/gateway.md says are moved. */
const MOVING = /ioredis|go-redis|lettuce/i;

describe('Redis libraries behind the HAProxy recipe for the active AllocSvr', function () {
  this.timeout(900_000);
  const stops: (() => Promise<unknown>)[] = [];

  after(async () => {
    for (const stop of stops.toReversed()) await stop();
  });

  it('report no error when another node becomes active, and move there if they resend', async function () {
    const haproxy = findProgram('haproxy') ?? skip(this, 'haproxy is not installed');
    for (const language of LANGUAGES) {
      await language.fetch().catch(() => skip(this, `the libraries of ${language.name} could not be fetched`));
      await language.build?.();
    }
    const cluster = await TestCluster.start({ small: true });
    stops.push(() => cluster.dispose());
    const balancer = await startPrimaryBalancer(haproxy, cluster);
    stops.push(() => balancer.stop());
    const former = await cluster.active();
    await pause(2_000);
    const clients: { name: string; caller: Caller }[] = [];
    for (const [name, command] of LANGUAGES.flatMap(({ drivers }) => Object.entries(drivers))) {
      const driver = new Driver(command, {});
      stops.push(() => driver.kill());
      await driver.connect(`redis://${balancer.redis}`);
      clients.push({ name, caller: new Caller({ name, driver, keys: ['orders'], history: new History() }) });
    }
    const callers = clients.map(({ caller }) => caller);
    const failures = await workThrough(callers, async () => {
      const { code, stderr } = await cluster.run('alloc', 'drain', former, '--endpoints', cluster.storeEndpoints);
      expect(code, stderr).to.equal(0);
      await pause(MOVED_MS);
    });
    expect([...failures.values()]).to.deep.equal([]);
    for (const { name, caller } of clients) expect(caller.errors, name).to.deep.equal([]);

    const commandsAtFormer = async (): Promise<number> => {
      const page = await fetch(`http://${cluster.addressOf(former, 'adminListen')}/metrics`);
      return Number(/^seqsvr_redis_commands_total (\d+)/m.exec(await page.text())?.[1]);
    };
    for (const { name, caller } of clients.filter((client) => MOVING.test(client.name))) {
      const before = await commandsAtFormer();
      await caller.step();
      expect((await commandsAtFormer()) - before, name).to.equal(0);
    }
  });
});
