import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { type Seq, toEpoch, toSectionId } from '../../../../src/model/ids.ts';
import { diffWindows, type WindowRange } from '../../../../src/model/window.ts';
import type * as wire from '../../../../src/rpc/gen/seqsvr/v1/store.ts';
import { SECTIONS_PER_WINDOW_BLOCK } from '../../../../src/rpc/limits.ts';
import { assignmentOf, WINDOWS_PER_PAGE } from '../../../../src/store/api/store-service.ts';
import { AssignmentCache } from '../../../../src/store/client/assignment-cache.ts';
import { assignmentFromWire } from '../../../../src/store/client/types.ts';
import type { Assignment } from '../../../../src/store/client/types.ts';
import type { Caller } from '../../../../src/store/state/command.ts';
import { Replica } from '../../../../src/store/state/replica.ts';
import { ScaledSet } from '../../../harness/fixtures/full-set.ts';
import { run } from '../../../harness/fixtures/store.ts';

const SECTION_COUNT = 5_000;

describe('AssignmentCache', () => {
  let set: ScaledSet;
  let a: Caller;
  let b: Caller;
  let cache: AssignmentCache;
  let loads: wire.Assignment[];
  /** Runs before the store answers a Load. */
  let beforeLoad: () => void;

  const replyTo = (query: wire.WindowQuery = { since: undefined, firstBlock: 0 }): wire.Assignment =>
    assignmentOf(set, b, query)!;
  const refresh = async (): Promise<Assignment> => cache.complete(replyTo(cache.query));
  function plan(to: Caller, first: number, sectionCount: number): void {
    const target = set.view().allocs.find(({ id }) => id === to.allocId)!;
    set.apply(set.planMove([{ firstSection: toSectionId(first), sectionCount, to: target }]));
  }
  /** Moves sections with a digest each, so that every one has its own window. */
  function handOff(from: Caller, to: Caller, first: number, sectionCount: number): void {
    plan(to, first, sectionCount);
    const releases = set.state.sections.slice(first, first + sectionCount).map(({ epoch, base }, at) => {
      const digest = (first + at).toString(16).padStart(64, '0');
      return { firstSection: toSectionId(first + at), sectionCount: 1, epoch, trueMax: base, digest };
    });
    set.apply({ type: 'release', ...from, generation: set.state.version.generation, releases });
  }
  function expectCurrent({ table, windows }: Assignment): void {
    const textOf = (ranges: readonly WindowRange[]): string =>
      ranges
        .map(
          (range) =>
            `${range.firstSection}+${range.sectionCount} ${range.epoch} ${range.next} ${range.handoff?.fromAddress}`,
        )
        .join('\n');
    expect(table.version).to.deep.equal(set.state.version);
    expect(textOf(windows) === textOf(set.state.windowsOf(b)), 'the windows are those of the store').to.equal(true);
  }

  beforeEach(() => {
    set = new ScaledSet(2, { firstUid: 0n, lastUid: BigInt(SECTION_COUNT * 10 - 1), uidsPerSection: 10 });
    [a, b] = set.callers as [Caller, Caller];
    set.assign([{ firstSection: toSectionId(0), sectionCount: SECTION_COUNT, to: set.view().allocs[0]! }]);
    handOff(a, b, 0, 4_500);
    [loads, beforeLoad] = [[], () => {}];
    cache = new AssignmentCache(systemClock, async (query) => {
      beforeLoad();
      loads.push(replyTo(query));
      return loads.at(-1);
    });
  });

  it('loads windows in bounded pages, and shares the load between concurrent calls', async () => {
    const [first, second] = await Promise.all([refresh(), refresh()]);
    expectCurrent(first);
    expect(second).to.equal(first);
    expect(loads.map(({ windows }) => windows.length)).to.deep.equal([WINDOWS_PER_PAGE, WINDOWS_PER_PAGE, 404]);
  });

  it('receives only the changed blocks, not raises, and keeps the other windows as they were', async () => {
    const before = await refresh();
    set.apply({
      type: 'raise',
      ...b,
      raises: [{ section: toSectionId(3_000), epoch: toEpoch(2), to: 50_000n as Seq }],
    });
    handOff(b, a, 10, 5);
    const reply = replyTo(cache.query);
    const after = cache.complete(reply) as Assignment;
    expectCurrent(after);
    expect(reply.page?.blocks).to.deep.equal([0]);
    const { removed, added } = diffWindows(before.windows, after.windows);
    expect([removed.length, added.length]).to.deep.equal([SECTIONS_PER_WINDOW_BLOCK, SECTIONS_PER_WINDOW_BLOCK - 5]);
  });

  it('learns of a planned move of whole blocks without receiving their windows again', async () => {
    await refresh();
    plan(a, 0, 4_500);
    const reply = replyTo(cache.query);
    expect(reply.windows).to.have.length(0);
    expect((cache.complete(reply) as Assignment).windows).to.deep.equal(set.state.windowsOf(b));
  });

  for (const [what, change] of [
    ['lost sections', () => handOff(b, a, 10, 5)],
    ['had part of its move cancelled', () => plan(b, 10, 5)],
  ] as const) {
    it(`receives the windows of a leaving block that also ${what}`, async () => {
      await refresh();
      plan(a, 0, 4_500);
      change();
      expect(replyTo(cache.query).page?.blocks).to.deep.equal([0]);
      expectCurrent(await refresh());
    });
  }

  it('receives the windows of a block of which only a part is leaving', async () => {
    await refresh();
    plan(a, 0, SECTIONS_PER_WINDOW_BLOCK + 1);
    expect(replyTo(cache.query).page?.blocks).to.deep.equal([1]);
    expectCurrent(await refresh());
  });

  it('never combines pages of different versions into one table', async () => {
    // The first page has been read when its sections move away.
    beforeLoad = () => (loads.length === 1 ? handOff(b, a, 0, 10) : undefined);
    expectCurrent(await refresh());
  });

  it('loads the changes that lie between its own version and that of a pushed page', async () => {
    await refresh();
    handOff(b, a, 0, 10);
    const since = replyTo().routing?.version;
    handOff(b, a, 1_000, 10);
    expectCurrent(await cache.complete(replyTo({ since, firstBlock: 0 })));
  });

  it('ignores a reply that a newer one has overtaken', async () => {
    await refresh();
    handOff(b, a, 0, 10);
    const late = replyTo(cache.query);
    handOff(b, a, 10, 10);
    await refresh();
    expectCurrent(await cache.complete(late));
  });

  it('updates the hand-off address when the previous owner registers a new one', async () => {
    await refresh();
    set.apply({ type: 'register', ...a, address: 'elsewhere:1', zone: '' });
    expectCurrent(await refresh());
  });

  it('reloads nothing when another AllocSvr registers', async () => {
    await refresh();
    set.apply({ type: 'register', ...run('a9'), address: 'a9:1', zone: '' });
    expect(replyTo(cache.query).page?.blocks).to.deep.equal([]);
  });

  it('receives changes from before the store restored a snapshot', async () => {
    await refresh();
    handOff(b, a, 0, 10);
    set.replica.restore(new Replica(new Map(), () => undefined).parseSnapshot(set.replica.snapshot())!);
    expectCurrent(await refresh());
  });

  // Checks rule 41.
  it('rejects stores whose cluster level is too old, and a reply without a page', () => {
    for (const clusterLevel of [undefined, 2])
      expect(() => assignmentFromWire({ ...replyTo(), clusterLevel })).to.throw('too old for this AllocSvr');
    expect(() => cache.complete({ ...replyTo(), page: undefined })).to.throw('without a page');
  });

  it('rejects a page with an invalid list of blocks', () => {
    const reply = replyTo({ since: undefined, firstBlock: 17 });
    for (const blocks of [[], [17, 20]])
      expect(() => cache.complete({ ...reply, page: { ...reply.page!, blocks } })).to.throw(/block/);
  });

  it('rejects with UNAVAILABLE if the leader keeps returning an older table than the reply had', async () => {
    handOff(b, a, 0, 4_490);
    const old = replyTo(cache.query);
    handOff(a, b, 0, 4_490);
    cache = new AssignmentCache(systemClock, () => Promise.resolve(old));
    const error = await refresh().catch((caught: unknown) => caught);
    expect(error).to.include({ code: 'UNAVAILABLE' });
    expect(String(error)).to.include('an older routing table');
  });
});
