import { expect } from 'chai';
import { systemClock } from '../../src/base/clock.ts';
import { SeqClient } from '../../src/client/client.ts';
import type { SectionId } from '../../src/model/ids.ts';
import { DEFAULT_LEASE_TERMS } from '../../src/model/lease.ts';
import { DEFAULT_POLICY } from '../../src/model/policy.ts';
import { type Channel, GrpcChannel } from '../../src/rpc/client/channel.ts';
import { PlacementServiceService } from '../../src/rpc/gen/seqsvr/v1/placement.ts';
import { checkHistory } from '../../src/verify/check-history.ts';
import type { RecordedOperation } from '../../src/verify/history.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { History } from '../harness/history/history.ts';
import { failedOf, lastSeqsOf, latencyMs, since } from '../harness/history/history-figures.ts';
import { CallLoad, ONE_CALLER_EACH } from '../harness/load/call-load.ts';
import { scaled } from '../harness/slowdown.ts';
import { pause, until } from '../harness/until.ts';
import { markViolations } from '../harness/violation.ts';

const SECTIONS = 15;
const UIDS_PER_SECTION = 1_000;
const UIDS_EACH = 2;
const CLIENTS = 3;
const MOVES = 200;
/**
 * The goal for a section's downtime during a move is 50 ms at the 99th percentile. Other processes can delay a few
 * moves, so the test holds the median to the goal. Neither limit grows enough to allow a wait for the lease.
 */
const DOWNTIME_MAX_MS = {
  median: scaled(50),
  p99: scaled(500, { atMostMs: DEFAULT_LEASE_TERMS.leaseMs / 2 }),
};
const QUIET_MS = 3_000;
const STRICT_CALLERS = 32;
const STRICT_ROUNDS = 4;
const STRICT_ROUND_MS = 1_000;

/**
 * Tests planned operations: section moves, a clean leader change, a rolling restart and a clean stop. Each uid has one
 * caller that calls continuously. No call may fail, and no counter may skip a number.
 */
describe('planned operations on a real cluster under load', function () {
  this.timeout(180_000);
  this.bail(true);
  const uids = Array.from({ length: SECTIONS * UIDS_EACH }, (_, at) =>
    BigInt((at % SECTIONS) * UIDS_PER_SECTION + Math.floor(at / SECTIONS) * 700),
  );
  const history = new History();
  let cluster: TestCluster;
  let steady: CallLoad;
  let leader: Channel | undefined;
  let hasFailed = false;

  before(async () => {
    const geometry = { firstUid: 0, lastUid: SECTIONS * UIDS_PER_SECTION - 1, uidsPerSection: UIDS_PER_SECTION };
    cluster = await TestCluster.start({ storeConfig: { geometry, keySlots: 0, raiseBy: 2_000 } });
    steady = await CallLoad.start({
      pattern: ONE_CALLER_EACH,
      endpoints: cluster.endpoints,
      uids,
      history,
      clients: CLIENTS,
    });
    await pause(QUIET_MS);
  });

  afterEach(function () {
    if (this.currentTest?.state !== 'failed') return;
    hasFailed = true;
    console.error(cluster.lastWords());
    for (const { uid, outcome } of failedOf(history.operations).slice(0, 5)) console.error(`uid ${uid}:`, outcome);
  });

  after(async () => {
    await steady?.close();
    leader?.close();
    await cluster?.dispose({ keep: hasFailed });
  });

  it(`moves sections without a failed call or a jump, ${MOVES} of them one by one`, async () => {
    // Pause the arbiter, or it would rebalance the sections that the test moves.
    await pauseArbiter(true);
    const fromNs = history.nowNs();
    const [pausesMs, besideMs]: [number[], number[]] = [[], []];
    for (let move = 0; move < MOVES; move += 1) {
      const section = (move % SECTIONS) as SectionId;
      const sentNs = history.nowNs();
      await moveTo(section, await otherThanOwner(section));
      const around = await settled(section, sentNs);
      pausesMs.push(longestMs(around.filter(isOf(section))));
      // As a baseline for this machine, measure a section that does not move during the same interval.
      besideMs.push(longestMs(around.filter(isOf(((section + Math.floor(SECTIONS / 2)) % SECTIONS) as SectionId))));
    }
    const [moved, beside] = [pausesOf(pausesMs), pausesOf(besideMs)];
    const calls = since(history.operations, fromNs);
    const failed = failedOf(calls);
    const { jumps, gaps } = steady.skips(fromNs);
    console.log(
      `      ${MOVES} planned moves: ` +
        `a section does not answer for ${shown(moved.median)} ms (median), ${shown(moved.p99)} ms (p99), ` +
        `${shown(moved.most)} ms at most; one that stays, meanwhile, ` +
        `for ${shown(beside.median)}, ${shown(beside.p99)} and ${shown(beside.most)} ms; ` +
        `${calls.length} calls, ${failed.length} failed, ${jumps.length} jumps, ${gaps.length} gaps after timeouts`,
    );
    expect(failed).to.deep.equal([]);
    expect(jumps).to.deep.equal([]);
    expect(moved.median).to.be.below(DOWNTIME_MAX_MS.median);
    expect(moved.p99).to.be.below(DOWNTIME_MAX_MS.p99);
  });

  it('moves a section back and forth 20 times without a failed call or a jump', async () => {
    const fromNs = history.nowNs();
    const section = 5 as SectionId;
    const home = await ownerOf(section);
    for (let turn = 0; turn < 20; turn += 1)
      await moveTo(section, turn % 2 === 0 ? await otherThanOwner(section) : home);
    await settled(section, history.nowNs());
    await pauseArbiter(false);
    const calls = since(history.operations, fromNs);
    expect([failedOf(calls), steady.skips(fromNs).jumps]).to.deep.equal([[], []]);
  });

  it('serves STRICT calls, and prints their throughput and latency compared with plain calls', async () => {
    const client = await SeqClient.connect({ endpoints: cluster.endpoints });
    const latencies = { plain: [] as number[], strict: [] as number[] };
    try {
      for (let round = 0; round < STRICT_ROUNDS; round += 1)
        for (const mode of ['plain', 'strict'] as const)
          for (const latencyMs of await callersFor(client, STRICT_ROUND_MS, mode === 'strict'))
            latencies[mode].push(latencyMs);
    } finally {
      await client.close();
    }
    const [plain, strict] = [figuresOf(latencies.plain), figuresOf(latencies.strict)];
    console.log(
      `      ${STRICT_CALLERS} callers, ${STRICT_ROUNDS} rounds each in turn: ` +
        `plain ${plain.perSecond} next/s, p50 ${shown(plain.p50)} ms, p99 ${shown(plain.p99)} ms; ` +
        `STRICT ${strict.perSecond} next/s, p50 ${shown(strict.p50)} ms, p99 ${shown(strict.p99)} ms: ` +
        `${(plain.perSecond / strict.perSecond).toFixed(2)} x fewer, ` +
        `p50 ${(strict.p50 / plain.p50).toFixed(2)} x as long`,
    );
    expect(strict.perSecond).to.be.above(0);
  });

  it('fails no call when the StoreSvr leader is killed', async () => {
    const quiet = await stretch(async () => pause(QUIET_MS));
    const lossy = await stretch(async () => {
      const leader = await cluster.leader();
      await cluster.kill(leader);
      await cluster.leader();
      await pause(QUIET_MS);
      await cluster.start(leader);
    });
    const share = 0.999;
    console.log(
      `      StoreSvr leader killed: ${lossy.length} calls, ${failedOf(lossy).length} failed; ` +
        `p99.9 of next ${shown(latencyMs(lossy, share))} ms, ` +
        `${shown(latencyMs(quiet, share))} ms before, in ${quiet.length} calls`,
    );
    expect(failedOf(lossy)).to.deep.equal([]);
  });

  it('restarts every process in turn without a failed call or a jump', async () => {
    const fromNs = history.nowNs();
    const calls = await stretch(async () => {
      for (const name of [...cluster.allocNames, ...cluster.storeNames]) {
        expect(await cluster.stop(name), name).to.equal(0);
        await cluster.start(name);
        await cluster.leader();
        await cluster.untilServing();
      }
    });
    const failed = failedOf(calls);
    const { jumps, gaps } = steady.skips(fromNs);
    console.log(
      `      rolling restart of ${cluster.storeNames.length} + ${cluster.allocNames.length} processes: ` +
        `${calls.length} calls, ${failed.length} failed, ` +
        `${jumps.length} jumps, ${gaps.length} gaps after timeouts; longest call ${shown(longestMs(calls))} ms`,
    );
    expect(failed).to.deep.equal([]);
    expect(jumps).to.deep.equal([]);
  });

  it('continues without a jump after a full stop and start', async () => {
    await steady.close();
    const [before, fromNs] = [history.operations.length, history.nowNs()];
    const ends = await cluster.stopAll();
    expect([...ends].filter(([, code]) => code !== 0)).to.deep.equal([]);
    await cluster.startAll();
    steady = await CallLoad.start({
      pattern: ONE_CALLER_EACH,
      endpoints: cluster.endpoints,
      uids,
      history,
      clients: CLIENTS,
    });
    await until(
      'every uid was called',
      20_000,
      () => lastSeqsOf(since(history.operations, fromNs)).size === uids.length || undefined,
    );
    const { jumps } = steady.skips(fromNs);
    console.log(
      `      clean stop and start of everything after ${before} calls: ${jumps.length} of ${uids.length} uids jumped`,
    );
    expect([failedOf(since(history.operations, fromNs)), jumps]).to.deep.equal([[], []]);
  });

  it('returned unique, ordered numbers throughout', async () => {
    await steady.close();
    const { violations, answeredCount } = checkHistory(history.operations);
    console.log(`      ${answeredCount} operations checked`);
    expect(violations.length, markViolations(violations)).to.equal(0);
  });

  /**
   * Runs concurrent callers for `forMs`, and returns each call's latency in ms. Each caller sends one `next` at a time,
   * on a uid that the background load does not use.
   */
  async function callersFor(client: SeqClient, forMs: number, strict: boolean): Promise<number[]> {
    const latencies: number[] = [];
    const endMs = performance.now() + forMs;
    const call = async (caller: number): Promise<void> => {
      while (performance.now() < endMs) {
        const startMs = performance.now();
        await client.next(BigInt((caller % SECTIONS) * UIDS_PER_SECTION + 900), { strict });
        latencies.push(performance.now() - startMs);
      }
    };
    await Promise.all(Array.from({ length: STRICT_CALLERS }, (_, caller) => call(caller)));
    return latencies;
  }

  async function stretch(act: () => Promise<void>): Promise<readonly RecordedOperation[]> {
    const fromNs = history.nowNs();
    await act();
    return since(history.operations, fromNs);
  }

  /** Waits until each of the section's uids has answered a new call. Returns all calls since `fromNs`. */
  async function settled(section: SectionId, fromNs: number): Promise<readonly RecordedOperation[]> {
    const doneNs = history.nowNs();
    await until(`section ${section} answers`, 20_000, () => {
      const later = history.operations.slice(-2_000).filter((call) => isOf(section)(call) && call.invokedNs > doneNs);
      return lastSeqsOf(later).size === UIDS_EACH || undefined;
    });
    return since(history.operations, fromNs);
  }

  /** Sends a request to the leader. The channel is cached, so that finding the leader does not affect the timings. */
  async function askLeader<Answer>(what: string, ask: (channel: Channel) => Promise<Answer>): Promise<Answer> {
    return until(what, 20_000, async () => {
      leader ??= new GrpcChannel({ address: cluster.addressOf(await cluster.leader()), clock: systemClock });
      try {
        return await ask(leader);
      } catch (error) {
        leader.close();
        leader = undefined;
        throw error;
      }
    });
  }

  async function pauseArbiter(isPaused: boolean): Promise<void> {
    const policy = { ...DEFAULT_POLICY, standbys: [], isPaused };
    await askLeader('the policy is set', (channel) =>
      channel.call(PlacementServiceService.setPolicy, { policy, reason: 'test' }, { timeoutMs: 5_000 }),
    );
  }

  /** Plans the move and waits until it is done. */
  async function moveTo(section: SectionId, toAllocId: string): Promise<void> {
    const request = { firstSection: section, sectionCount: 1, toAllocId, isDryRun: false, reason: 'test' };
    await askLeader(`section ${section} moves to ${toAllocId}`, (channel) =>
      channel.call(PlacementServiceService.moveSections, request, { timeoutMs: 5_000 }),
    );
    await until(
      `section ${section} has moved to ${toAllocId}`,
      20_000,
      async () => (await ownerOf(section)) === toAllocId || undefined,
    );
  }

  async function ownerOf(section: SectionId): Promise<string> {
    const { sections } = await askLeader('sections', (channel) =>
      channel.call(PlacementServiceService.listSections, { allocId: '' }, { timeoutMs: 5_000 }),
    );
    const run = sections.find(
      ({ firstSection, sectionCount }) => section >= firstSection && section < firstSection + sectionCount,
    );
    return run?.allocId ?? '';
  }

  async function otherThanOwner(section: SectionId): Promise<string> {
    const owner = await ownerOf(section);
    return cluster.allocNames.find((name) => name !== owner)!;
  }
});

function isOf(section: SectionId): (call: RecordedOperation) => boolean {
  return ({ uid }) => Number(uid / BigInt(UIDS_PER_SECTION)) === section;
}

function pausesOf(pausesMs: readonly number[]): {
  readonly median: number;
  readonly p99: number;
  readonly most: number;
} {
  const sorted = [...pausesMs].sort((one, other) => one - other);
  const at = (share: number): number => sorted[Math.ceil(sorted.length * share) - 1] ?? 0;
  return { median: at(0.5), p99: at(0.99), most: at(1) };
}

/** Returns the latency of the slowest call, which is taken as the time for which its section was unavailable. */
function longestMs(calls: readonly RecordedOperation[]): number {
  return latencyMs(calls, 1);
}

function figuresOf(latencies: readonly number[]): {
  readonly perSecond: number;
  readonly p50: number;
  readonly p99: number;
} {
  const sorted = [...latencies].sort((one, other) => one - other);
  const at = (share: number): number => sorted[Math.min(sorted.length - 1, Math.floor(sorted.length * share))] ?? 0;
  return {
    perSecond: Math.round((sorted.length * 1_000) / (STRICT_ROUNDS * STRICT_ROUND_MS)),
    p50: at(0.5),
    p99: at(0.99),
  };
}

function shown(ms: number): string {
  return ms.toFixed(1);
}
