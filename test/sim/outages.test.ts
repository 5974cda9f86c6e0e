import { expect } from 'chai';
import { parseAllocId } from '../../src/model/ids.ts';
import { violation } from '../harness/violation.ts';
import type { AllocHost } from './alloc-host.ts';
import type { SimOptions } from './options.ts';
import { clusterOf } from './ordinary.ts';

const FAILOVER_MAX_MS = 20_000;
/** Long enough for any decision that probes could cause. */
const WATCHED_MS = 30_000;

describe('outages of a simulated cluster', function () {
  // The CI gate runs these tests on spare CPU only, so they rely on the job's time limit instead of a timeout.
  this.timeout(0);

  for (const isPrimaryStandby of [true, false]) {
    const layout = isPrimaryStandby ? 'one active node' : 'balanced';
    it(`${layout}: an unreachable owner loses its sections within 20 s, and numbers keep growing`, async () => {
      const { cluster, owner, block, pass, nextOfAll } = await started({ isPrimaryStandby });
      const before = await nextOfAll();
      block(owner);
      await pass(FAILOVER_MAX_MS);
      expect(owner.node?.sectionCount).to.equal(0);
      const after = await nextOfAll();
      expect(after).to.have.length(cluster.uids.length);
      const repeated = after.filter((seq, at) => seq <= before[at]!);
      expect(repeated, violation('a number did not grow')).to.deep.equal([]);
    });
  }

  it('a former owner gets no sections until it has been reachable for a minute, also after an election', async () => {
    const { cluster, owner, block, pass } = await started({ isPrimaryStandby: false });
    block(owner);
    await pass(FAILOVER_MAX_MS);
    const gained = () => owner.node!.sectionCount > 0;
    cluster.ask('transfer', (leader) => leader.transferLeader(undefined));
    await pass(WATCHED_MS, gained);
    cluster.net.healAll();
    await pass(59_000, gained);
    expect(gained()).to.equal(false);
    await pass(15_000, gained);
    expect(gained()).to.equal(true);
  });

  it('a former owner gets its sections back immediately if nobody else is live', async () => {
    const { cluster, owner, standbys, block, pass } = await started({ allocCount: 2 });
    block(owner);
    await pass(FAILOVER_MAX_MS);
    expect(owner.node?.sectionCount).to.equal(0);
    cluster.net.healAll();
    cluster.down(standbys[0]!, 600_000, () => standbys[0]!.kill());
    await pass(4_000);
    expect(owner.node?.sectionCount).to.equal(cluster.options.sectionCount);
  });

  it('the sections go to the standby that is still reachable', async () => {
    const { cluster, owner, standbys, block, pass } = await started();
    block(owner, standbys[0]!);
    await pass(FAILOVER_MAX_MS);
    expect(standbys[1]!.node?.sectionCount).to.equal(cluster.options.sectionCount);
  });

  it('two unreachable owners are moved one after the other', async () => {
    const { cluster, block, pass } = await started({ isPrimaryStandby: false });
    const [first, second, third] = cluster.allocs;
    block(first!, second!);
    let most = 0;
    await pass(2 * FAILOVER_MAX_MS, () => {
      const moving = cluster.leader!.state.ownedRanges().filter(({ next }) => next !== undefined);
      most = Math.max(most, new Set(moving.map(({ ownerId }) => ownerId)).size);
      return false;
    });
    expect([most, third!.node?.sectionCount]).to.deep.equal([1, cluster.options.sectionCount]);
  });

  it('a drain ends although no successor has ever reached the owner', async () => {
    const { cluster, owner, pass } = await started({}, separatePeers);
    const caller = { allocId: parseAllocId(owner.name), incarnation: owner.incarnation! };
    cluster.ask('drain', (leader) => leader.propose({ type: 'drain', ...caller, reason: 'operator', atMs: 0 }));
    await pass(4_900);
    expect(owner.node?.sectionCount).to.be.above(0);
    await pass(3_000);
    expect(owner.node?.sectionCount).to.equal(0);
  });

  it('a rebalance whose successor cannot pull is cancelled, and no counter jumps', async () => {
    const { cluster, pass, nextOfAll } = await started({ isPrimaryStandby: false }, (starting) => {
      separatePeers(starting);
      starting.keptDown.add('a3');
      starting.world.after(0, 'a3 joins later', () => starting.allocs[2]!.kill());
    });
    const before = await nextOfAll();
    cluster.keptDown.clear();
    await pass(WATCHED_MS);
    expect(cluster.leader!.state.audit.map(({ reason }) => reason).join()).to.include('called off');
    expect(await nextOfAll()).to.deep.equal(before.map((seq) => seq + 1n));
  });

  describe('probes move nothing for', () => {
    async function expectNoMove({ cluster, pass }: Outage, during = () => pass(WATCHED_MS)) {
      const before = cluster.leader!.state.ownedRanges();
      await during();
      expect(cluster.leader!.state.ownedRanges()).to.deep.equal(before);
    }

    it('an owner that is short of CPU', async () => {
      const outage = await started();
      outage.owner.process!.busy({ turnMs: 40, forMs: WATCHED_MS });
      await expectNoMove(outage);
    });

    it('an owner that still receives calls', async () => {
      const outage = await started();
      for (const { name } of outage.standbys) outage.cluster.net.cut(name, outage.owner.name);
      outage.cluster.startClients();
      await expectNoMove(outage);
    });

    it('an owner that one of its probers still reaches', async () => {
      const outage = await started();
      outage.cluster.net.cut(outage.standbys[0]!.name, outage.owner.name);
      await expectNoMove(outage);
    });

    it('peers that never connected', async () => {
      const outage = await started({}, ({ net }) => {
        for (const standby of ['a2', 'a3']) net.cut(standby, 'a1');
      });
      expect(outage.owner.name).to.equal('a1');
      await expectNoMove(outage);
    });

    it('a cluster whose nodes are all blocked', async () => {
      const outage = await started();
      separatePeers(outage.cluster);
      await expectNoMove(outage);
    });

    it('a paused arbiter', async () => {
      const outage = await started();
      outage.cluster.mayPauseArbiter = true;
      outage.cluster.setArbiterPaused(true);
      outage.block(outage.owner);
      await expectNoMove(outage);
    });
  });

  describe('if renewals arrive, but their replies are lost,', () => {
    const loseReplies = ({ stores, net }: Cluster, ...hosts: AllocHost[]): void => {
      for (const store of stores) for (const { name } of hosts) net.cut(store.name, name);
    };
    const sectionsOf = ({ leader }: Cluster, { name }: AllocHost) =>
      leader!.state.ownedRanges().filter(({ ownerId }) => ownerId === name);

    for (const isPrimaryStandby of [true, false])
      it(`${isPrimaryStandby ? 'the active node' : 'one owner'} is replaced within 8 s, and numbers grow`, async () => {
        for (let seed = 1; seed <= 6; seed++) {
          const { cluster, owner, pass, nextOfAll } = await started({ seed, isPrimaryStandby });
          const before = await nextOfAll();
          await pass(seed * 70);
          loseReplies(cluster, owner);
          await pass(8_000);
          expect(sectionsOf(cluster, owner), `seed ${seed}`).to.deep.equal([]);
          await pass(WATCHED_MS, () => sectionsOf(cluster, owner).length > 0);
          const after = await nextOfAll();
          expect(after).to.have.length(cluster.uids.length);
          expect(
            after.filter((seq, at) => seq <= before[at]!),
            violation('a number did not grow'),
          ).to.deep.equal([]);
        }
      });

    it('the sections go to the standby that still gets its replies', async () => {
      const { cluster, owner, standbys, pass } = await started();
      loseReplies(cluster, owner, standbys[0]!);
      await pass(8_000);
      expect(standbys[1]!.node?.sectionCount).to.equal(cluster.options.sectionCount);
    });

    it('nothing moves if no AllocSvr gets any, and the owner serves again as soon as it does', async () => {
      const { cluster, owner, pass, nextOfAll } = await started();
      const [before, ranges] = [await nextOfAll(), sectionsOf(cluster, owner)];
      loseReplies(cluster, ...cluster.allocs);
      await pass(WATCHED_MS);
      cluster.net.healAll();
      await pass(WATCHED_MS);
      expect(sectionsOf(cluster, owner)).to.deep.equal(ranges);
      expect(await nextOfAll()).to.deep.equal(before.map((seq) => seq + 1n));
    });
  });

  it('standbys renew half as often as the active node', async () => {
    const { cluster, owner, standbys, pass } = await started();
    const renewed: AllocHost[] = [];
    cluster.allocObservers.push((host, { type }) => type === 'leaseRenewed' && renewed.push(host));
    await pass(12_000);
    expect(renewed.filter((host) => host === owner).length).to.be.within(39, 41);
    expect(renewed.filter((host) => host === standbys[0]).length).to.be.within(19, 21);
  });

  for (const fault of ['killing', 'freezing']) {
    it(`${fault} the leader costs no standby its lease`, async () => {
      for (let seed = 1; seed <= 12; seed++) {
        const { cluster, pass } = await started({ seed });
        await pass(seed * 50);
        const lost: string[] = [];
        cluster.allocObservers.push(({ name }, { type }) => type === 'leaseLost' && lost.push(name));
        const leader = cluster.stores.find(({ node }) => node?.isLeading)!;
        if (fault === 'killing') cluster.down(leader, 60_000, () => leader.kill());
        else leader.process!.pause();
        await pass(5_000);
        expect(lost, `seed ${seed}`).to.deep.equal([]);
      }
    });
  }
});

type Outage = Awaited<ReturnType<typeof started>>;
type Cluster = ReturnType<typeof clusterOf>['cluster'];

function separatePeers({ allocs, net }: Cluster): void {
  for (const from of allocs) for (const to of allocs) net.cut(from.name, to.name);
}

/** Starts a cluster with the default timing, and uses every uid once. */
async function started(overrides: Partial<SimOptions> = {}, prepare?: (cluster: Cluster) => unknown) {
  const { cluster, bugs } = clusterOf(overrides.seed ?? 1, { isPrimaryStandby: true, renewEveryMs: 300, ...overrides });
  const pass = async (ms: number, isDone = () => false): Promise<void> => {
    await cluster.world.run(ms, isDone);
    expect(bugs).to.deep.equal([]);
  };
  const client = cluster.newClient(cluster.desk);
  const nextOfAll = async (): Promise<bigint[]> => {
    let seqs: bigint[] = [];
    Promise.all(cluster.uids.map((uid) => client.next(uid))).then(
      (all) => (seqs = all),
      (error: unknown) => bugs.push(error),
    );
    await pass(10_000, () => seqs.length > 0);
    return seqs;
  };
  /** Blocks incoming connections to these AllocSvrs. Their outgoing connections still work. */
  const block = (...hosts: AllocHost[]): void => {
    for (const { name, address } of hosts) {
      cluster.net.lead(address, 'firewall:1');
      cluster.net.cut('desk', name);
    }
    cluster.net.firewall = { host: 'firewall', admitted: 'nobody' };
  };
  prepare?.(cluster);
  cluster.start();
  await pass(8_000);
  await nextOfAll();
  const owner = cluster.allocs.find(({ node }) => node!.sectionCount > 0)!;
  return { cluster, owner, standbys: cluster.allocs.filter((host) => host !== owner), block, pass, nextOfAll };
}
