import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect } from 'chai';
import type { SectionId } from '../../src/model/ids.ts';
import { DEFAULT_LEASE_TERMS, waitMsOf } from '../../src/model/lease.ts';
import { checkHistory } from '../../src/verify/check-history.ts';
import type { RecordedOperation } from '../../src/verify/history.ts';
import { projectRoot } from '../harness/project-root.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { History } from '../harness/history/history.ts';
import { pause, until } from '../harness/until.ts';
import { failedOf, latencyMs, since } from '../harness/history/history-figures.ts';
import { CallLoad, CONTENDED } from '../harness/load/call-load.ts';
import { scaled } from '../harness/slowdown.ts';
import { markViolations, violation } from '../harness/violation.ts';

const SECTIONS = 30;
const UIDS_PER_SECTION = 100;
/** The step is small, so that this load raises the ceilings many times. The other settings are the defaults. */
const RAISE_BY = 2_000;
const WORKERS = 8;
/** At least this many calls must complete before the first fault, to prove that the load is running. */
const QUIET_COUNT_MIN = 500;
const BACK_WITHIN_MS = waitMsOf(DEFAULT_LEASE_TERMS) + scaled(300);

/**
 * Runs six real processes under load. Each test continues from the state that the previous one left. Every call is
 * recorded, and the whole history must be that of a correct sequence service.
 */
describe('a real cluster of three StoreSvr and three AllocSvr', function () {
  this.timeout(120_000);
  // The tests depend on each other, so stop at the first failure.
  this.bail(true);
  const uids = Array.from({ length: SECTIONS * 2 }, (_, at) =>
    BigInt(Math.floor(at / 2) * UIDS_PER_SECTION + (at % 2) * (UIDS_PER_SECTION - 1)),
  );
  const history = new History();
  let cluster: TestCluster;
  let workload: CallLoad;
  let hasFailed = false;

  before(async () => {
    const geometry = { firstUid: 0, lastUid: SECTIONS * UIDS_PER_SECTION - 1, uidsPerSection: UIDS_PER_SECTION };
    cluster = await TestCluster.start({ storeConfig: { geometry, keySlots: 0, raiseBy: RAISE_BY } });
    workload = await CallLoad.start({
      pattern: CONTENDED,
      endpoints: cluster.endpoints,
      uids,
      history,
      clients: WORKERS,
      seed: 42,
    });
  });

  afterEach(function () {
    if (this.currentTest?.state !== 'failed') return;
    hasFailed = true;
    console.error(cluster.lastWords());
    console.error(markViolations(checkHistory(history.operations).violations));
    history.save(cluster.path('history.jsonl'));
  });

  after(async () => {
    await workload?.close();
    await cluster?.dispose({ keep: hasFailed });
  });

  it('serves every uid, all AllocSvrs sharing the sections', async () => {
    await until(
      `${QUIET_COUNT_MIN} calls came back`,
      60_000,
      () => history.operations.length >= QUIET_COUNT_MIN || undefined,
    );
    expect(
      history.operations.filter(({ outcome }) => outcome.type === 'refused' || outcome.type === 'unknown'),
    ).to.deep.equal([]);
    const shares = await Promise.all(cluster.allocNames.map((name) => cluster.sectionsOf(name, name)));
    expect(shares.map(({ length }) => length)).to.deep.equal([10, 10, 10]);
  });

  it('returns increasing numbers to seqctl seq next, and the last one to seq current', async () => {
    const first = await seqctl('seq', 'next', '42', '-o', 'json');
    const second = await seqctl('seq', 'next', '42', '-o', 'json');
    const current = await seqctl('seq', 'current', '42', '-o', 'json');
    expect([first['uid'], second['uid']]).to.deep.equal(['42', '42']);
    expect(first['seq']).to.match(/^[1-9]\d*$/);
    expect(BigInt(second['seq'] as string) > BigInt(first['seq'] as string), violation('order')).to.equal(true);
    expect(current).to.include({ seq: second['seq'], exact: true });
  });

  it('fails no call while the StoreSvr leader is killed and replaced', async () => {
    workload.expectFaults();
    const leader = await cluster.leader();
    const fromNs = history.nowNs();
    await cluster.kill(leader);
    const next = await cluster.leader();
    const electedMs = Math.round((history.nowNs() - fromNs) / 1e6);
    // Wait long enough that the old leader's leases and windows would run out if no new leader extended them.
    await pause(DEFAULT_LEASE_TERMS.leaseMs + 2_000);
    const calls = nextsSince(fromNs);
    const failed = failedOf(calls);
    console.log(
      `      StoreSvr leader killed: another one leads after ${electedMs} ms; ` +
        `${calls.length} next, ${failed.length} failed, longest ${Math.round(latencyMs(calls, 1))} ms`,
    );
    expect(next).not.to.equal(leader);
    expect(failed).to.deep.equal([]);
    expect(calls.length).to.be.above(QUIET_COUNT_MIN);
    await cluster.start(leader);
    await untilAgreed();
  });

  it('serves the sections of a killed AllocSvr again within waitMs + 300 ms', async () => {
    const [victim = '', teller = ''] = cluster.allocNames;
    const sections = await cluster.sectionsOf(victim, teller);
    const fromNs = history.nowNs();
    await cluster.kill(victim);
    const backMs = await Promise.all(sections.map((section) => timeUntilServed(section, fromNs)));
    const worstMs = Math.round(Math.max(...backMs));
    const isElsewhere = ({ uid }: RecordedOperation): boolean => !sections.includes(sectionOf(uid));
    const elsewhere = nextsSince(fromNs).filter(isElsewhere);
    console.log(
      '      AllocSvr killed: ' +
        `its ${sections.length} sections serve again after ${worstMs} ms (allowed: ${BACK_WITHIN_MS})`,
    );
    console.log(
      `      meanwhile in the other sections: ${elsewhere.length} next, ${failedOf(elsewhere).length} failed`,
    );
    expect(sections).not.to.deep.equal([]);
    expect(worstMs, 'the takeover').to.be.below(BACK_WITHIN_MS);
    expect(failedOf(elsewhere)).to.deep.equal([]);
    await cluster.start(victim);
    await cluster.untilServing();
  });

  it('continues above every earlier number after kill -9 of all nodes', async () => {
    const before = highestSeen();
    await cluster.killAll();
    await cluster.startAll();
    await expectAllAbove(before);
  });

  it('continues above every earlier number after a graceful stop of all nodes', async () => {
    const before = highestSeen();
    const ends = await cluster.stopAll();
    expect([...ends]).to.deep.equal([...ends.keys()].map((name) => [name, 0]));
    await cluster.startAll();
    await expectAllAbove(before);
  });

  // Checks invariant 0, invariant 1, invariant 6 and Raft hazard 49.
  it('returned unique, ordered numbers throughout', async () => {
    await workload.stop();
    // The run is valid only if a final call on every uid succeeds after all faults are healed.
    const last = await Promise.all(uids.map((uid) => workload.next(uid, 10_000)));
    expect(last.filter((seq) => typeof seq !== 'bigint')).to.deep.equal([]);
    expect(history.openCount).to.equal(0);
    const { violations, answeredCount, unknownCount } = checkHistory(history.operations);
    console.log(
      `      ${history.operations.length} operations: ` +
        `${answeredCount} answered, ${unknownCount} with an unknown outcome`,
    );
    expect(violations.length, markViolations(violations)).to.equal(0);
    await untilAgreed();
  });

  function nextsSince(fromNs: number): RecordedOperation[] {
    return since(history.operations, fromNs).filter(({ call }) => call === 'next');
  }

  function sectionOf(uid: bigint): SectionId {
    return Number(uid / BigInt(UIDS_PER_SECTION)) as SectionId;
  }

  /** Calls a uid of the section, and returns the milliseconds from `fromNs` until the answer. */
  async function timeUntilServed(section: SectionId, fromNs: number): Promise<number> {
    const seq = await workload.next(BigInt(section * UIDS_PER_SECTION + 50), 15_000);
    expect(seq, `section ${section}`).to.be.a('bigint');
    return (history.nowNs() - fromNs) / 1e6;
  }

  function highestSeen(): ReadonlyMap<bigint, bigint> {
    const highest = new Map<bigint, bigint>();
    for (const { uid, outcome } of history.operations) {
      if (outcome.type === 'numbers' && outcome.last > (highest.get(uid) ?? 0n)) highest.set(uid, outcome.last);
    }
    return highest;
  }

  async function expectAllAbove(before: ReadonlyMap<bigint, bigint>): Promise<void> {
    for (const uid of uids) {
      const seq = await workload.next(uid, 15_000);
      expect(seq, `uid ${uid}`).to.be.a('bigint');
      expect(
        (seq as bigint) > (before.get(uid) ?? 0n),
        violation(`uid ${uid}: ${String(seq)} after ${before.get(uid)}`),
      ).to.equal(true);
    }
  }

  /** Waits until all three stores have applied the same index, and checks that their states match (invariant 6). */
  async function untilAgreed(): Promise<void> {
    const hashes = await until('all StoreSvrs are at the same index', 30_000, async () => {
      const statuses = await Promise.all(cluster.storeNames.map((name) => cluster.storeStatus(name)));
      const isLevel = new Set(statuses.map(({ appliedIndex }) => appliedIndex)).size === 1;
      return isLevel ? statuses.map(({ stateHash }) => stateHash) : undefined;
    });
    expect(new Set(hashes).size, violation(`the replicas differ: ${hashes.join(' ')}`)).to.equal(1);
  }

  async function seqctl(...args: string[]): Promise<Record<string, unknown>> {
    const program = join(projectRoot, 'src', 'cli', 'main.ts');
    const { stdout } = await promisify(execFile)(process.execPath, [
      program,
      ...args,
      '--endpoints',
      cluster.endpoints.join(','),
    ]);
    return JSON.parse(stdout) as Record<string, unknown>;
  }
});
