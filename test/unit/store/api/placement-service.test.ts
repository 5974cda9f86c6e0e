import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { type ErrorCode, SeqError } from '../../../../src/base/errors.ts';
import { parseAllocId, toSectionId } from '../../../../src/model/ids.ts';
import { DEFAULT_KEY_SLOT_COUNT, makeKeySlots } from '../../../../src/model/keys.ts';
import { DEFAULT_POLICY } from '../../../../src/model/policy.ts';
import { GrpcChannel } from '../../../../src/rpc/client/channel.ts';
import { PlacementServiceService as Placement } from '../../../../src/rpc/gen/seqsvr/v1/placement.ts';
import { GrpcServer } from '../../../../src/rpc/server/server.ts';
import { Handlers } from '../../../../src/rpc/server/service.ts';
import { placementService } from '../../../../src/store/api/placement-service.ts';
import { RouteHistory } from '../../../../src/store/api/route-history.ts';
import type { PlannedMove } from '../../../../src/store/arbiter-port.ts';
import type { StoreNode } from '../../../../src/store/node.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { CLUSTER_ID, raiseOf, releaseOf, run } from '../../../harness/fixtures/store.ts';
import { A, B, StubNode, StubPlacement } from '../../../harness/fixtures/placement.ts';

const CALL = { timeoutMs: 5_000 };
const ELECTION_MAX_MS = 1_000;
const UNCONFIRMED = { isConfirmed: false, formerClusterIds: [], foundingId: '' };
const HOME = { ...UNCONFIRMED, name: 'main', firstUid: 0n, lastUid: 699n, seeds: ['s1:1'], clusterId: CLUSTER_ID };
const WEST = {
  ...UNCONFIRMED,
  name: 'west',
  firstUid: 700n,
  lastUid: 799n,
  seeds: ['w1:1'],
  clusterId: 'd'.repeat(32),
};

describe('PlacementService', () => {
  let node: StubNode;
  let placement: StubPlacement;
  let routes: RouteHistory;
  let server: GrpcServer;
  let channel: GrpcChannel;

  beforeEach(async () => {
    node = new StubNode();
    placement = new StubPlacement();
    const handlers = new Handlers({ clock: systemClock, onBug: (error) => expect.fail(String(error)) });
    const authority = { heardMsAgo: (incarnation: string) => (incarnation === A.incarnation ? 12.3 : undefined) };
    routes = new RouteHistory();
    const parts = {
      node: node as unknown as StoreNode,
      authority,
      placement,
      routes,
      handlers,
      clock: systemClock,
      electionMaxMs: ELECTION_MAX_MS,
    };
    server = await GrpcServer.start({
      address: '127.0.0.1:0',
      services: [placementService(parts)],
      clock: systemClock,
    });
    channel = new GrpcChannel({ address: server.address, clock: systemClock });
  });

  // Whatever a test made fail, the service still works and nothing is left in flight.
  afterEach(async () => {
    node.isLeading = true;
    node.isDeposed = false;
    try {
      await expectIdle(() => channel.call(Placement.getSets, {}, CALL), server, channel);
    } finally {
      channel.close();
      server.cut();
    }
  });

  const wirePolicy = (change: object = {}) => ({ ...DEFAULT_POLICY, standbys: [] as string[], ...change });
  const setPolicy = (change: object = {}, reason = 'why') =>
    channel.call(Placement.setPolicy, { policy: wirePolicy(change), reason }, CALL);
  const setLease = (leaseMs: number) =>
    channel.call(
      Placement.setLease,
      { lease: { leaseMs, driftPpm: 10_000, marginMs: 100, waitMs: 0 }, reason: 'why' },
      CALL,
    );
  const drain = (allocId: string, isOver = false) =>
    channel.call(Placement.drainAlloc, { allocId, isOver, reason: 'why' }, CALL);
  const remove = (allocId: string) => channel.call(Placement.removeAlloc, { allocId, reason: 'why' }, CALL);
  const move = (isDryRun: boolean, reason = '') =>
    channel.call(Placement.moveSections, { firstSection: 3, sectionCount: 2, toAllocId: 'b2', isDryRun, reason }, CALL);
  const setSets = (change: object = {}) =>
    channel.call(
      Placement.setSets,
      { basedOn: 0n, sets: { version: 1n, home: 'main', sets: [HOME, WEST] }, isCopy: false, reason: 'why', ...change },
      CALL,
    );
  const history = (limit = 0) => channel.call(Placement.getHistory, { limit }, CALL);

  async function refusal(call: Promise<unknown>): Promise<SeqError> {
    const error = await call.then(
      () => expect.fail('it was not refused'),
      (thrown: unknown) => thrown,
    );
    expect(SeqError.is(error), String(error)).to.equal(true);
    return error as SeqError;
  }

  const B_GETS: readonly PlannedMove[] = [
    { firstSection: toSectionId(3), sectionCount: 2, toAllocId: B.allocId, reason: 'operator' },
  ];

  it('rejects queries with NOT_LEADER if no quorum confirms its leadership', async () => {
    node.isDeposed = true;
    const calls = [
      channel.call(Placement.getArbiter, {}, CALL),
      history(),
      channel.call(Placement.getRouteHistory, { limit: 0 }, CALL),
      channel.call(Placement.diffRoutes, { from: undefined, to: undefined }, CALL),
      channel.call(Placement.listSections, { allocId: '' }, CALL),
      channel.call(Placement.getSets, {}, CALL),
    ];
    const errors = await Promise.all(calls.map(refusal));
    expect(errors.map(({ code }) => code)).to.deep.equal(calls.map(() => 'NOT_LEADER'));
  });

  it('rejects calls on a follower with NOT_LEADER and a redirect to the leader', async () => {
    node.isLeading = false;
    const calls = [
      channel.call(Placement.getArbiter, {}, CALL),
      history(),
      channel.call(Placement.listSections, { allocId: '' }, CALL),
      channel.call(Placement.listSections, { allocId: 'nobody' }, CALL),
      move(true),
      move(false),
      channel.call(Placement.rebalance, { isDryRun: true, reason: '' }, CALL),
      setPolicy(),
      setPolicy({ placement: 'primary-standby', standbys: ['nobody'] }),
      setLease(1),
      drain('nobody'),
      remove('nobody'),
      channel.call(Placement.pinSections, { firstSection: 0, sectionCount: 1, isOver: false, reason: '' }, CALL),
      channel.call(Placement.getSets, {}, CALL),
      setSets(),
    ];
    for (const call of calls) {
      const { code, redirect } = await refusal(call);
      expect([code, redirect]).to.deep.equal(['NOT_LEADER', { id: 's2', address: 's2:7100' }]);
    }
  });

  for (const [name, change] of Object.entries({
    setPolicy: () => setPolicy(),
    setLease: () => setLease(5_000),
    setSets: () => setSets(),
    drainAlloc: () => drain(A.allocId),
    pinSections: () =>
      channel.call(Placement.pinSections, { firstSection: 0, sectionCount: 1, isOver: false, reason: '' }, CALL),
    enableKeys: () => channel.call(Placement.enableKeys, { slotCount: 64, bump: 0n, reason: '' }, CALL),
  }))
    it(`${name} succeeds if the store loses its leadership as the change commits`, async () => {
      node.store.assign(A, 0, 1);
      node.afterProposal = () => (node.isLeading = false);
      await change();
      expect(node.isLeading).to.equal(false);
    });

  it('getArbiter returns the AllocSvrs, policy, lease, planned moves and the reason for a pause', async () => {
    node.store.assign(A, 0, 5);
    placement.blockedBy = 'paused by an operator';
    placement.moves = B_GETS;
    const answer = await channel.call(Placement.getArbiter, {}, CALL);
    expect(answer).to.deep.include({
      term: 1n,
      heldBackBy: 'paused by an operator',
      unassignedCount: 65,
      movingCount: 0,
      policy: wirePolicy(),
    });
    expect(answer.lease).to.deep.include({ leaseMs: 2600, waitMs: 3184 });
    expect(answer.plan).to.deep.equal([
      { firstSection: 3, sectionCount: 2, fromAllocId: 'a1', toAllocId: 'b2', reason: 'operator' },
    ]);
    const common = { zone: '', state: 'joined', waitLeftMs: 1234, callsPerSecond: 7 };
    expect(answer.allocs).to.deep.equal([
      {
        id: 'a1',
        address: 'a1:7000',
        incarnation: A.incarnation,
        sectionCount: 5,
        isActive: true,
        heardMsAgo: 12n,
        ...common,
      },
      {
        id: 'b2',
        address: 'b2:7000',
        incarnation: B.incarnation,
        sectionCount: 0,
        isActive: false,
        heardMsAgo: -1n,
        ...common,
      },
    ]);
  });

  it('getRouteHistory lists versions with reasons, and diffRoutes the owner changes between two', async () => {
    const note = (): void => routes.note(node.state.table()!, 1_000 * node.state.version.value);
    const first = BigInt(node.state.version.value);
    note();
    node.store.assign(A, 0, 70);
    note();
    node.store.planMove(B, 4);
    note();
    node.store.release(A, releaseOf(4, 1, 50n));
    note();
    node.store.register(run('c3'));
    note();
    const { steps } = await channel.call(Placement.getRouteHistory, { limit: 0 }, CALL);
    expect(
      steps.map(({ version, sectionCount, reason }) => [version!.value - first, sectionCount, reason]),
    ).to.deep.equal([
      [1n, 70, 'test'],
      [2n, 0, 'test'],
      [3n, 1, 'handed over by their owner'],
      [4n, 0, 'registered: c3'],
    ]);
    expect((await channel.call(Placement.getRouteHistory, { limit: 1 }, CALL)).steps).to.have.length(1);
    const diff = (from: bigint, to: bigint, generation = 0n) =>
      channel.call(Placement.diffRoutes, { from: { generation, value: from }, to: { generation, value: to } }, CALL);
    expect((await diff(first + 1n, first + 4n)).changes).to.deep.equal([
      { firstSection: 4, sectionCount: 1, fromAllocId: 'a1', fromEpoch: 1n, toAllocId: 'b2', toEpoch: 2n },
    ]);
    expect((await refusal(diff(first, first + 9n))).message).to.include('is not known');
    expect((await refusal(diff(0n, 1n, 1n))).message).to.include('version 1.0 is too old');
    expect((await refusal(channel.call(Placement.getRouteHistory, { limit: 1_001 }, CALL))).message).to.include(
      'limit must be at most 1000, got 1001',
    );
  });

  describe('sections', () => {
    it('listSections merges equal adjacent sections into ranges, and filters by allocId', async () => {
      node.store.assign(A, 0, 5);
      node.store.assign(B, 5, 65);
      node.store.raise(A, raiseOf(2, 1, 500n));
      node.store.planMove(B, 4);
      const { sections, geometry, version } = await channel.call(Placement.listSections, { allocId: '' }, CALL);
      expect(
        sections.map(({ firstSection, sectionCount, allocId, maxSeq, nextAllocId }) => [
          firstSection,
          sectionCount,
          allocId,
          maxSeq,
          nextAllocId,
        ]),
      ).to.deep.equal([
        [0, 2, 'a1', 100n, ''],
        [2, 1, 'a1', 500n, ''],
        [3, 1, 'a1', 100n, ''],
        [4, 1, 'a1', 100n, 'b2'],
        [5, 65, 'b2', 100n, ''],
      ]);
      expect([geometry?.uidsPerSection, version?.value]).to.deep.equal([10, BigInt(node.state.version.value)]);
      const own = await channel.call(Placement.listSections, { allocId: 'b2' }, CALL);
      expect(own.sections.map(({ firstSection }) => firstSection)).to.deep.equal([5]);
      expect((await refusal(channel.call(Placement.listSections, { allocId: 'c3' }, CALL))).message).to.include(
        "there is no AllocSvr 'c3'",
      );
    });

    it('moveSections passes the request to the arbiter, and returns moves with the current owner', async () => {
      node.store.assign(A, 0, 70);
      placement.moves = B_GETS;
      const { moves } = await move(false, 'to cool down');
      expect(moves).to.deep.equal([
        { firstSection: 3, sectionCount: 2, fromAllocId: 'a1', toAllocId: 'b2', reason: 'operator' },
      ]);
      const run = { firstSection: 3, sectionCount: 2 };
      expect(placement.asked).to.deep.equal([[run, parseAllocId('b2'), { isDryRun: false, reason: 'to cool down' }]]);
    });

    it('pinSections pins and unpins a range, and listSections shows isPinned', async () => {
      node.store.assign(A, 0, 70);
      const pin = (isOver: boolean, firstSection = 3) =>
        channel.call(Placement.pinSections, { firstSection, sectionCount: 2, isOver, reason: 'why' }, CALL);
      expect([await pin(false), await pin(false)]).to.deep.equal([{ changedCount: 2 }, { changedCount: 0 }]);
      const { sections } = await channel.call(Placement.listSections, { allocId: '' }, CALL);
      expect(sections.map(({ firstSection, isPinned }) => [firstSection, isPinned])).to.deep.equal([
        [0, false],
        [3, true],
        [5, false],
      ]);
      expect(node.state.audit.at(-1)).to.deep.include({ kind: 'pin', reason: 'why' });
      expect(await pin(true)).to.deep.equal({ changedCount: 2 });
      expect((await refusal(pin(false, 69))).message).to.include('no sections 69+2');
    });

    it('moveSections and rebalance return the planned moves in a dry run', async () => {
      node.store.assign(A, 0, 70);
      placement.moves = B_GETS;
      expect((await move(true)).moves).to.have.length(1);
      expect((await channel.call(Placement.rebalance, { isDryRun: true, reason: '' }, CALL)).moves).to.have.length(1);
      expect(placement.asked).to.have.length(2);
      expect(placement.asked[1]).to.deep.equal({ isDryRun: true, reason: '' });
    });

    it('moveSections returns the error message of the arbiter if it refuses', async () => {
      placement.refusal = new SeqError('INVALID_ARGUMENT', 'AllocSvr b2 is draining: it gets no sections');
      expect((await refusal(move(false))).message).to.include('b2 is draining');
    });
  });

  describe('setPolicy', () => {
    it('commits, audits and returns the whole policy, including isPaused', async () => {
      const change = { placement: 'primary-standby', standbys: ['b2'], isPaused: true, movesInFlightMax: 3 };
      expect((await setPolicy(change)).policy).to.deep.equal(wirePolicy(change));
      expect(node.state.cluster?.policy).to.deep.equal({ ...DEFAULT_POLICY, ...change });
      expect(node.state.audit.at(-1)).to.deep.include({ kind: 'setPolicy', reason: 'why' });
    });

    it('can pause a policy whose existing standby is not registered', async () => {
      const policy = { ...DEFAULT_POLICY, placement: 'primary-standby' as const, standbys: [parseAllocId('c3')] };
      await node.propose({ type: 'setPolicy', policy, reason: '', atMs: 0 });
      expect((await setPolicy({ ...policy, isPaused: true })).policy?.isPaused).to.equal(true);
    });

    const wrong: readonly [string, object, string][] = [
      ['an unknown placement', { placement: 'random' }, "got 'random'"],
      ['an unregistered standby', { placement: 'primary-standby', standbys: ['c3'] }, 'standby c3 is not registered'],
      ['standbys with balanced placement', { standbys: ['b2'] }, 'other placements allow none'],
      ['a movesInFlightMax of 0', { movesInFlightMax: 0 }, 'movesInFlightMax must be a whole number in [1,'],
      ['a silentShareMaxPercent above 100', { silentShareMaxPercent: 101 }, 'got 101'],
    ];
    for (const [what, change, words] of wrong) {
      it(`refuses ${what}`, async () => {
        const { code, message } = await refusal(setPolicy(change));
        expect([code, message.includes(words)], message).to.deep.equal(['INVALID_ARGUMENT', true]);
      });
    }

    it('refuses a reason longer than 200 characters', async () => {
      expect((await refusal(setPolicy({}, 'x'.repeat(201)))).message).to.include('at most 200 characters, got 201');
    });
  });

  describe('setLease', () => {
    it('raises waitMs immediately for a longer lease, and keeps it for a shorter one', async () => {
      expect((await setLease(6000)).lease).to.deep.include({ leaseMs: 6000, waitMs: 6222 });
      expect((await setLease(3000)).lease).to.deep.include({ leaseMs: 3000, waitMs: 6222 });
    });

    it('rejects a lease that does not outlast two election rounds, and shows the calculation', async () => {
      const { code, message } = await refusal(setLease(2 * ELECTION_MAX_MS));
      expect([code, message]).to.deep.equal([
        'INVALID_ARGUMENT',
        'a lease must outlast two election rounds: lease 2000ms <= 2 x 1000ms; lengthen lease or shorten election',
      ]);
      expect(node.state.cluster?.lease.leaseMs).to.equal(2600);
      await setLease(2 * ELECTION_MAX_MS + 1);
    });

    it('rejects a lease above the maximum', async () => {
      expect((await refusal(setLease(700_000))).message).to.include('got 700000ms');
    });
  });

  describe('AllocSvrs', () => {
    it('drainAlloc drains and resumes the newest incarnation of the named AllocSvr', async () => {
      node.store.register(run('a1', 2));
      await drain('a1');
      expect(node.state.alloc(A.allocId)).to.deep.include({ state: 'draining', incarnation: run('a1', 2).incarnation });
      await drain('a1', true);
      expect(node.state.alloc(A.allocId)?.state).to.equal('joined');
      expect(node.state.audit.map(({ kind }) => kind).slice(-2)).to.deep.equal(['drain', 'resume']);
    });

    it('removeAlloc marks an AllocSvr as gone without reassigning its sections', async () => {
      node.store.assign(A, 0, 5);
      await remove('a1');
      expect(node.state.alloc(A.allocId)?.state).to.equal('gone');
      expect(node.store.section(0).owner?.allocId).to.equal('a1');
    });

    for (const [what, call] of [
      ['drained', (id: string) => drain(id)],
      ['resumed', (id: string) => drain(id, true)],
      ['removed', (id: string) => remove(id)],
    ] as const) {
      it(`cannot be ${what} if they are not registered`, async () => {
        const { code, message } = await refusal(call('c3'));
        expect([code, message]).to.deep.include('INVALID_ARGUMENT');
        expect(message).to.include('there is no AllocSvr');
      });
    }
  });

  describe('history', () => {
    it('has the last decisions, oldest first, each with term, version and reason', async () => {
      node.store.assign(A, 0, 5);
      await drain('a1');
      await setPolicy({ isPaused: true });
      const { records } = await history(2);
      expect(records.map(({ number, kind, reason, term }) => [number, kind, reason, term])).to.deep.equal([
        [2n, 'drain', 'why', 1n],
        [3n, 'setPolicy', 'why', 1n],
      ]);
      expect(records.every(({ atUnixMs }) => atUnixMs > 1_700_000_000_000n)).to.equal(true);
      expect((await history()).records).to.have.length(3);
      expect((await refusal(history(501))).message).to.include('at most 500, got 501');
    });
  });

  describe('sets', () => {
    it('are changed by compare-and-set in the home set, and copied elsewhere', async () => {
      expect((await channel.call(Placement.getSets, {}, CALL)).sets?.version).to.equal(0n);
      expect((await setSets()).sets?.sets.map(({ name }) => name)).to.deep.equal(['main', 'west']);
      const late = await refusal(setSets());
      expect([late.code, late.definite]).to.deep.equal(['ABORTED' satisfies ErrorCode, true]);
      const copy = { version: 5n, home: 'main', sets: [HOME, { ...WEST, seeds: ['w2:1'] }] };
      expect((await setSets({ isCopy: true, sets: copy })).sets?.version).to.equal(5n);
      expect((await channel.call(Placement.getSets, {}, CALL)).sets?.sets[1]?.seeds).to.deep.equal(['w2:1']);
    });

    it('are refused if they overlap, omit the local set or change its range', async () => {
      for (const sets of [[HOME, { ...WEST, firstUid: 699n }], [WEST], [{ ...HOME, lastUid: 698n }, WEST]]) {
        const { code } = await refusal(setSets({ sets: { version: 1n, home: sets[0]!.name, sets } }));
        expect(code).to.equal('INVALID_ARGUMENT');
      }
      expect(node.state.cluster?.sets.version).to.equal(0);
    });
  });

  it('counts the sections of a superseded owner as unassigned, as the table does', async () => {
    node.store.assign(A, 0, 70);
    node.store.register(run('a1', 2));
    expect((await channel.call(Placement.getArbiter, {}, CALL)).unassignedCount).to.equal(70);
  });

  describe('keys', () => {
    const enable = (change: object = {}) =>
      channel.call(Placement.enableKeys, { slotCount: 64, bump: 0n, reason: 'why', ...change }, CALL);

    it('are enabled once, with a random secret, and a repeat changes nothing', async () => {
      const replies = [
        await enable({ isDryRun: true }),
        await enable(),
        await enable(),
        await enable({ slotCount: 0 }),
      ];
      expect(replies.map(({ isNew }) => isNew)).to.deep.equal([true, true, false, false]);
      expect(new Set(node.state.cluster?.keySlots?.secret).size).to.be.above(4);
      for (const change of [{ slotCount: 65 }, { bump: 1n }])
        expect((await refusal(enable(change))).message).to.include('never change');
    });

    // Checks rule 46.
    it('raiseWriteTimeout lowers only with allowLower, and getArbiter shows the progress', async () => {
      const lower = (allowLower: boolean) =>
        channel.call(Placement.raiseWriteTimeout, { writeTimeoutMs: 1_000, reason: '', allowLower }, CALL);
      expect((await refusal(lower(false))).message).to.include('can only be raised');
      await lower(true);
      expect(await channel.call(Placement.getArbiter, {}, CALL)).to.include({ grantMs: 1_000, loweringLeftMs: 1_235 });
    });

    it('reject an out-of-range slotCount, bump or writeTimeoutMs', async () => {
      for (const change of [{ slotCount: 2 ** 32 - 1 }, { bump: 2n ** 63n }])
        expect((await refusal(enable(change))).code).to.equal('INVALID_ARGUMENT');
      expect(
        (
          await refusal(
            channel.call(Placement.raiseWriteTimeout, { writeTimeoutMs: 0, reason: '', allowLower: false }, CALL),
          )
        ).message,
      ).to.include('100ms to 1h');
    });

    // Checks rule 46.
    it('require a bump after a restore', async () => {
      node.state.setLineage([WEST.clusterId]);
      expect((await refusal(enable())).message).to.include('--bump N');
      await enable({ bump: 500n });
      expect(node.store.section(70).base).to.equal(500n);
    });

    it('are listed apart from the sections of uids', async () => {
      await enable();
      const { sections, keys } = await channel.call(Placement.listSections, { allocId: '' }, CALL);
      expect(
        [sections, keys!.sections].map((list) =>
          list.map(({ firstSection, sectionCount }) => `${firstSection}+${sectionCount}`).join(),
        ),
      ).to.deep.equal(['0+70', '70+4']);
    });
  });

  it('refuses to move or pin a range that has both uid sections and key sections', async () => {
    const keySlots = makeKeySlots(DEFAULT_KEY_SLOT_COUNT, Buffer.alloc(16, 7));
    node.store.run({ type: 'enableKeys', keySlots, bump: 0n, reason: 'why', atMs: 0 });
    const range = { firstSection: 69, sectionCount: 2, reason: 'why' };
    const moved = await refusal(
      channel.call(Placement.moveSections, { ...range, toAllocId: 'b2', isDryRun: true }, CALL),
    );
    const pinned = await refusal(channel.call(Placement.pinSections, { ...range, isOver: false }, CALL));
    for (const { message } of [moved, pinned]) expect(message).to.include('there are no sections 69+2 of one kind');
  });
});
