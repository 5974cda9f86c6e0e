import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { inspect } from 'node:util';
import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { topText } from '../../../src/cli/top/command.ts';
import { Monitor, type Overview } from '../../../src/console/overview.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { expectIdle } from '../../harness/idle.ts';
import { errorOf } from '../rpc/fixture.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { sampleOf, type SampleOptions } from '../../harness/fixtures/console.ts';

const ago = (ms: number): bigint => BigInt(new VirtualClock().wallMs() - ms);

/** Takes the samples 2 s apart and returns the last overview. */
async function overviewAfter(...samples: SampleOptions[]): Promise<Overview> {
  const clock = new VirtualClock();
  const monitor = new Monitor(clock, async () => sampleOf(samples.shift()));
  for (; samples.length > 1; clock.advance(2_000)) await monitor.overview();
  return monitor.overview();
}

describe('the console overview', () => {
  const alarms = [{ kind: 'NOSPACE', what: 'full', sinceUnixMs: ago(0), lastUnixMs: ago(0) }];
  const rows: readonly [string, string, string, SampleOptions][] = [
    ['Not served', 'no uids', 'ok', { silent: ['a1'], heardMsAgo: 300n }],
    ['Not served', '50% of the uids for 3s', 'bad', { silent: ['a1'], heardMsAgo: 3_000n }],
    [
      'Not served',
      '20% of the uids for 9s',
      'bad',
      { owners: [0, 0, undefined, 1, 1], store: { unassignedSinceUnixMs: ago(9_000) } },
    ],
    ['Not served', '100% of the uids for at least 0s', 'bad', { silent: ['s1'], alloc: { isServing: false } }],
    ['Quorum', '1 of 3 stores may fail', 'ok', {}],
    ['Quorum', 'only 0 of 3 stores are healthy', 'bad', { store: { diskWaitMs: 9_000n } }],
    ['Quorum', 'no further store may fail', 'warn', { silent: ['s3'] }],
    ['Quorum', 'only 1 of 3 stores respond here', 'warn', { silent: ['s2', 's3'] }],
    ['Quorum', 'no store leads', 'bad', { silent: ['s1'] }],
    ['Quorum', 'no store leads', 'bad', { silent: ['s1', 's2'], alloc: { isServing: false } }],
    ['Quorum', 'no leader responds here', 'warn', { silent: ['s1', 's2'] }],
    ['Quorum', 'no leader responds here', 'warn', { silent: ['s1'], store: { leaderId: 1 } }],
    ['Not served', 'unknown for 50% of the uids', 'none', { silent: ['s1', 'a1'] }],
    ['Redundancy', '1 AllocSvr may fail', 'ok', {}],
    ['Redundancy', 'no spare AllocSvr', 'warn', { silent: ['a1'] }],
    ['Redundancy', '1 AllocSvr may fail', 'warn', { allocCount: 3, silent: ['a3'] }],
    ['Redundancy', 'unknown', 'none', { silent: ['a1'], heardMsAgo: 300n }],
    ['Redundancy', 'no spare AllocSvr', 'none', { allocCount: 1, owners: [0] }],
    ['Redundancy', 'no takeover while paused', 'warn', { store: { pause: { reason: 'ada', sinceUnixMs: 0n } } }],
    ['Readers', 'unknown', 'none', { alloc: { isServing: false } }],
    ['Last backup', 'unknown', 'none', { silent: ['s3'] }],
    ['Alarms', 'none on the nodes that respond', 'none', { silent: ['s3'] }],
    ['Arbiter', 'paused for 42s', 'warn', { store: { pause: { reason: 'ada', sinceUnixMs: ago(42_000) } } }],
    ['Arbiter', 'blocked', 'bad', { store: { heldBackBy: 'too many are silent' } }],
    ['Last backup', '30s ago', 'ok', { vitals: { lastBackupUnixMs: ago(30_000) } }],
    ['Last backup', '3h20m ago', 'warn', { vitals: { lastBackupUnixMs: ago(12_000_000) } }],
    ['Last backup', 'none in the last 3h20m', 'warn', { status: { uptimeMs: 12_000_000n } }],
    ['Certificates', '3 days left', 'warn', { vitals: { certificateSecondsLeft: { listen_roots: 9e6, listen: 3e5 } } }],
    ['Certificates', 'expired', 'bad', { vitals: { certificateSecondsLeft: { listen: -1 } } }],
    ['Certificates', 'not reported', 'none', { status: { vitals: undefined } }],
    ['Readers', 'trail by 6000 ms', 'warn', { vitals: { stableLagMs: 6_000 } }],
    ['Readers', 'wait for plain numbers on 6 counters', 'warn', { vitals: { stableLagMs: 0, plainHeldCount: 3 } }],
    ['Versions', '0.2.0, level 2', 'ok', {}],
    ['Alarm', 'NOSPACE', 'bad', { status: { alarms } }],
  ];
  for (const [title, value, verdict, options] of rows) {
    const changes = inspect(options, { depth: 3, compact: true, breakLength: Infinity });
    const sample = changes === '{}' ? 'a healthy cluster' : `a cluster with ${changes}`;
    it(`shows the check "${title}: ${value}" with the verdict '${verdict}' for ${sample}`, async () => {
      expect((await overviewAfter(options)).checks.find((check) => check.title === title)).to.include({
        value,
        verdict,
      });
    });
  }

  it('references only runbooks that are bundled with the console', () => {
    const read = (path: string): string => readFileSync(join(projectRoot, path), 'utf8');
    const named = new Set(read('src/console/overview.ts').match(/Seqsvr\w+/g));
    expect(read('docs/runbooks.md').match(/(?<=^### )\w+/gm)).to.include.members([...named, 'SeqsvrNoLeader']);
  });

  it('reports lost redundancy of AllocSvrs, but not for a cluster that never had any', async () => {
    const samples = [
      { allocCount: 1, owners: [0] },
      {},
      { allocCount: 3, silent: ['a3'] },
      { silent: ['a2'], owners: [0] },
    ];
    const overviews = await Promise.all(samples.map((sample) => overviewAfter(sample)));
    expect(overviews.map((one) => one.allocRedundancy)).to.deep.equal([undefined, undefined, 'reduced', 'none']);
    expect(overviews.at(-1)?.summary).to.include('no spare AllocSvr');
  });

  it('reports in the summary that no AllocSvr responds', async () => {
    expect((await overviewAfter({ silent: ['a1', 'a2'], heardMsAgo: 300n })).summary).to.include('none responds here');
  });

  it('reports unknown, not unavailable, if only the console cannot reach the AllocSvrs', async () => {
    const hidden = await overviewAfter({ silent: ['a1', 'a2'], heardMsAgo: 300n });
    expect([hidden.health, hidden.next?.command]).to.deep.equal(['unknown', 'seqctl cluster status']);
    expect(await overviewAfter({ silent: ['s1', 's2', 'a1', 'a2'] })).to.include({
      health: 'unknown',
      unservedShare: 0,
      unknownShare: 1,
    });
    expect(await overviewAfter({ silent: ['a1', 'a2'], heardMsAgo: 3_000n })).to.include({
      health: 'unavailable',
      unservedShare: 1,
    });
  });

  describe('traffic figures', () => {
    const calls = (servedCount: number, refusedCount: number, waitingCount = 0) => ({
      servedCount,
      refusedCount,
      waitingCount,
    });
    const later = { uptimeMs: 2_000n };
    const gateway = {
      name: 'g1',
      host: 'h',
      version: '0.3.0',
      alarms: [],
      protocols: ['http'],
      uptimeMs: 0n,
      heardMsAgo: 0,
      calls: calls(0, 0),
    };

    it('reports the error rate, refused calls per second and waiting calls', async () => {
      const { traffic } = await overviewAfter(
        { vitals: { calls: calls(10, 10) } },
        { status: later, vitals: { calls: calls(40, 20, 3) } },
      );
      expect(traffic).to.include({ errorRate: 0.25, refusedPerSecond: 10, waitingCount: 6, isPartial: false });
    });

    it('reports no latency when all calls are refused', async () => {
      const alloc = { isServing: false };
      const refusing = { alloc, status: later, vitals: { calls: calls(0, 50), replyCounts: [50] } };
      const { traffic } = await overviewAfter({ alloc, vitals: { calls: calls(0, 0) } }, refusing);
      expect(traffic).to.include({ errorRate: 1, latencyP99Ms: undefined, stableLagMs: undefined });
    });

    it('reports the error rate as unknown, not zero, while an owner is unreachable', async () => {
      const silent = ['a1'];
      const { traffic } = await overviewAfter(
        { silent, vitals: { calls: calls(0, 0) } },
        { silent, status: later, vitals: { calls: calls(9, 0) } },
      );
      expect(traffic).to.include({
        isPartial: true,
        errorRate: undefined,
        refusedPerSecond: undefined,
        waitingCount: undefined,
      });
    });

    it('uses gateway figures when all AllocSvrs are down, and keeps the rates between reports', async () => {
      const silent = ['a1', 'a2'];
      const failing = { silent, vitals: { gateways: [{ ...gateway, ...later, calls: calls(0, 8, 5) }] } };
      const { traffic, gateways } = await overviewAfter({ silent, vitals: { gateways: [gateway] } }, failing, failing);
      expect(traffic).to.include({ errorRate: 1, refusedPerSecond: 4, waitingCount: 5, numbersPerSecond: undefined });
      expect(gateways.map(({ name, state }) => [name, state])).to.deep.equal([['g1', 'failing']]);
    });

    it('warns about a gateway that stopped reporting, and drops its stale figures', async () => {
      const { gateways, warnings } = await overviewAfter({
        vitals: { gateways: [{ ...gateway, heardMsAgo: 6_000, calls: calls(0, 0, 5) }] },
      });
      expect(gateways[0]).to.include({ state: 'silent' }).and.not.have.property('waitingCount');
      expect(warnings.join()).to.include('the gateway g1 on h no longer reports');
    });
  });

  it('times each outage from its own beginning', async () => {
    const down = { silent: ['a1'] };
    expect((await overviewAfter(down, down, {}, down, down)).summary).to.include('50% of the uids for 2s');
  });

  it('derives rates and latency from the last two samples', async () => {
    const { traffic } = await overviewAfter(
      { alloc: { handedOutCount: 100n }, vitals: { raiseCount: 1n, replyCounts: [0, 0, 500] } },
      {
        status: { uptimeMs: 2_000n },
        alloc: { handedOutCount: 700n },
        vitals: { raiseCount: 4n, replyCounts: [98, 2, 500] },
      },
    );
    expect(traffic).to.include({ numbersPerSecond: 600, raisesPerSecond: 3 });
    expect(traffic.latencyP99Ms).to.be.closeTo(0.075, 1e-9);
  });

  it('has no rate across a restart', async () => {
    const { traffic } = await overviewAfter(
      { alloc: { handedOutCount: 100n } },
      { status: { uptimeMs: 500n }, alloc: { incarnation: 'new' } },
    );
    expect(traffic.numbersPerSecond).to.equal(undefined);
  });

  it("replaces the wildcard host of an admin address with the node's host", async () => {
    expect((await overviewAfter({ status: { adminAddress: '0.0.0.0:9' } })).stores[1]?.adminAddress).to.equal(
      's2.test:9',
    );
  });

  it('does not link to the loopback address of another machine', async () => {
    expect((await overviewAfter({ status: { adminAddress: '127.0.0.1:9' } })).stores[1]?.adminAddress).to.equal(
      undefined,
    );
  });

  it('shares one sample among all viewers, but does not keep a failed one', async () => {
    const clock = new VirtualClock();
    let count = 0;
    const monitor = new Monitor(clock, async () => {
      count += 1;
      if (count === 1) throw new SeqError('UNAVAILABLE', 'starting');
      return sampleOf();
    });
    expect((await errorOf(monitor.overview())).code).to.equal('UNAVAILABLE');
    await Promise.all([monitor.overview(), monitor.overview()]);
    await monitor.overview();
    expect(count).to.equal(2);
    await expectIdle(() => monitor.overview(), clock);
  });
});

describe('seqctl top', () => {
  it('draws the owners, and shows even one unserved section', async () => {
    const owners = Array.from({ length: 42_950 }, (_, section) =>
      section === 7 ? undefined : Math.floor(section / 21_475),
    );
    expect(topText(await overviewAfter({ owners }), false)).to.match(/^uids \[!A{35}B{36}\]$/m);
  });

  it('lists unhealthy AllocSvrs first when the list is truncated', async () => {
    const overview = await overviewAfter({ allocCount: 300, silent: ['a299'] });
    expect(topText(overview, false))
      .to.match(/^A a299 +unreachable/m)
      .and.include('+ 284 more');
    expect(topText(overview, true)).to.match(/^\+ a300 +serving/m);
  });

  it("lists all problems, and marks uids whose status is unknown with '?'", async () => {
    const overview = await overviewAfter({ allocCount: 5, silent: ['s1', 'a2', 'a3', 'a4', 'a5'] });
    expect(topText(overview, false))
      .to.match(/^uids \[A{36}\?{36}\]$/m)
      .and.include('a5 does not answer');
  });

  it('passes no control characters to the terminal', async () => {
    const overview = await overviewAfter({ store: { pause: { reason: 'ada\u001b[2J', sinceUnixMs: 0n } } });
    expect(topText(overview, false)).to.include('ada [2J').and.not.include('\u001b');
  });
});
