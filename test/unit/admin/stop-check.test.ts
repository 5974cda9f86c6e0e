import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { waitForStop } from '../../../src/cli/cluster/can-stop.ts';
import { checkStop, type StopFacts, type StopVerdict } from '../../../src/admin/stop-check.ts';
import { DEFAULT_GEOMETRY } from '../../../src/model/geometry.ts';
import {
  Alarm,
  AllocStatus,
  GetStatusResponse,
  StoreMember,
  StoreStatus,
} from '../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { LeaseTerms } from '../../../src/rpc/gen/seqsvr/v1/store.ts';
import { AllocView, GetArbiterResponse } from '../../../src/rpc/gen/seqsvr/v1/placement.ts';
import type { NodeAnswer } from '../../../src/admin/cluster-health.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

const REFUSED = 'the port is closed';

/** How a node differs from a healthy one: in the leader's view, in its own status, or by not answering. */
interface Change<View, Status> {
  readonly view?: Partial<View>;
  readonly own?: Partial<Status>;
  readonly error?: string;
  readonly alarm?: string;
}
type StoreChange = Change<StoreMember, StoreStatus>;
type AllocChange = Change<AllocView, AllocStatus>;

/**
 * Stores are called s1, s2 and so on, and s1 leads. AllocSvrs are called a1, a2 and so on. There are three of each by
 * default.
 */
interface Situation {
  readonly stores?: readonly StoreChange[];
  readonly allocs?: readonly AllocChange[];
  readonly arbiter?: Partial<GetArbiterResponse> | 'no quorum';
  readonly removed?: readonly string[];
  readonly orphanCount?: number;
}

const UP = {};
const STORE_DOWN: StoreChange = { error: REFUSED, view: { isActive: false } };
const SLOW: StoreChange = { own: { diskWaitMs: 4_000n }, view: { lag: 3n } };
const LEADERLESS: StoreChange = { own: { raftRole: 'preCandidate', leaderId: 0 } };
const LEARNER: StoreChange = { view: { role: 'learner' } };
const DRAINED: AllocChange = { view: { state: 'draining', sectionCount: 0 } };
const STOPPED: AllocChange = { ...DRAINED, error: REFUSED };
const GONE: AllocChange = { view: { state: 'gone', sectionCount: 0 }, error: REFUSED };
const STANDBY: AllocChange = { view: { sectionCount: 0 } };
const PAUSED = { heldBackBy: 'paused by an operator' };

function factsOf({
  stores = [UP, UP, UP],
  allocs = [UP, UP, UP],
  arbiter,
  removed,
  orphanCount = 0,
}: Situation): StopFacts {
  const members = stores.map(({ view }, at) =>
    filled(StoreMember, {
      id: at + 1,
      name: `s${at + 1}`,
      address: `s:${at}`,
      role: 'voter',
      isActive: true,
      matchIndex: 800n,
      ...view,
    }),
  );
  const healthy = { state: 'joined', incarnation: 'new', sectionCount: 10, heardMsAgo: 100n, waitLeftMs: 3_000 };
  const views = allocs.map(({ view }, at) =>
    filled(AllocView, { id: `a${at + 1}`, address: `a:${at}`, ...healthy, ...view }),
  );
  const sectionCount = views.reduce((sum, view) => sum + view.sectionCount, orphanCount);
  const storeAnswers = members.map(({ id, name, address }, at) => {
    const raft = {
      nodeId: id,
      raftRole: id === 1 ? 'leader' : 'follower',
      term: 4n,
      leaderId: 1,
      commitIndex: 900n,
      appliedIndex: 899n,
    };
    const value = filled(StoreStatus, { ...raft, address, members, sectionCount, allocs: views, ...stores[at]!.own });
    return answerOf(address, { name, role: { $case: 'store', value } }, stores[at]!);
  });
  const allocAnswers = views.map(({ id, address }, at) => {
    const value = filled(AllocStatus, { allocId: id, incarnation: 'new', isServing: true, ...allocs[at]!.own });
    return answerOf(address, { name: id, role: { $case: 'alloc', value } }, allocs[at]!);
  });
  return {
    table: { version: { generation: 1, value: 1 }, geometry: DEFAULT_GEOMETRY, allocs: [], stores: members, runs: [] },
    answers: [...storeAnswers, ...allocAnswers],
    arbiter:
      arbiter === 'no quorum'
        ? undefined
        : filled(GetArbiterResponse, {
            term: 4n,
            lease: filled(LeaseTerms, { leaseMs: 2_600 }),
            allocs: views,
            ...arbiter,
          }),
    removed: new Set(removed),
  };
}

function filled<Message>(type: { decode(bytes: Uint8Array): Message }, fields: Partial<NoInfer<Message>>): Message {
  return { ...type.decode(new Uint8Array()), ...fields };
}

function answerOf(
  address: string,
  status: Partial<GetStatusResponse>,
  { error, alarm }: Change<object, object>,
): NodeAnswer {
  if (error === REFUSED) return { address, status: undefined, error, connectionFault: 'refused' };
  if (error !== undefined) return { address, status: undefined, error };
  return {
    address,
    status: filled(GetStatusResponse, {
      ...status,
      alarms: alarm === undefined ? [] : [filled(Alarm, { kind: alarm })],
    }),
    error: '',
  };
}

/** For the names in each key, the expected obstacles, or 'yes'. */
const ROWS: readonly (readonly [string, Situation, Readonly<Record<string, string>>])[] = [
  [
    'a healthy cluster',
    {},
    { s1: 'yes', s2: 'yes', a1: 'yes', 's1 a1': 'yes', 'a1 a2': 'yes', 's1 s2': 'quorum', 'a1 a2 a3': 'lastAlloc' },
  ],
  ['one store and one AllocSvr', { stores: [UP], allocs: [UP] }, { s1: 'quorum', a1: 'lastAlloc' }],
  ['one store and two AllocSvrs', { stores: [UP], allocs: [UP, UP] }, { a1: 'yes' }],
  ['two voters', { stores: [UP, UP] }, { s2: 'quorum' }],
  [
    'a store is down',
    { stores: [UP, UP, STORE_DOWN] },
    { s2: 'quorum, absent s3', a1: 'absent s3', s3: 'yes', 's3 a1': 'yes' },
  ],
  ['one of five voters is down', { stores: [UP, UP, UP, UP, STORE_DOWN] }, { s2: 'absent s5' }],
  [
    'two of five voters are down',
    { stores: [UP, UP, UP, STORE_DOWN, STORE_DOWN] },
    { s2: 'quorum, absent s4, absent s5', s4: 'yes' },
  ],
  [
    'a store has stopped before the leader noticed',
    { stores: [UP, UP, { error: REFUSED }] },
    { s2: 'quorum, absent s3', s3: 'yes' },
  ],
  [
    'a store has restarted before the leader noticed',
    { stores: [UP, UP, { own: { leaderId: 0 } }] },
    { s2: 'quorum, absent s3' },
  ],
  ['a store follows in an old term', { stores: [UP, UP, { own: { term: 3n } }] }, { s2: 'quorum, absent s3' }],
  [
    'the leader sees a running store as inactive',
    { stores: [UP, UP, { view: { isActive: false } }] },
    { s2: 'quorum, absent s3' },
  ],
  [
    'only the leader reaches a store',
    { stores: [UP, { error: 'timed out' }, STORE_DOWN] },
    { s2: 'quorum, absent s3' },
  ],
  ['a store lacks entries', { stores: [UP, UP, { view: { lag: 101n } }] }, { s2: 'quorum, catchUp s3', s3: 'yes' }],
  [
    'the disk of a store hangs',
    { stores: [UP, UP, { own: { diskWaitMs: 5_001n } }] },
    { s2: 'quorum, disk s3', a1: 'disk s3', s3: 'yes' },
  ],
  ['all disks are slow', { stores: [SLOW, SLOW, SLOW] }, { s2: 'yes' }],
  [
    'a store lacks one old entry',
    { stores: [UP, UP, { view: { lag: 1n, isBehind: true } }] },
    { s2: 'quorum, catchUp s3' },
  ],
  [
    'a store has acknowledged nothing',
    { stores: [UP, UP, { view: { lag: 9n, matchIndex: 0n } }] },
    { s2: 'quorum, catchUp s3' },
  ],
  ['an AllocSvr has an invalid token file', { allocs: [{ alarm: 'TOKENS' }, UP] }, { a1: 'tokens a1' }],
  ['a store lacks only the newest entries', { stores: [UP, UP, { view: { lag: 100n } }] }, { s2: 'yes' }],
  ['the lag of a store is unknown', { stores: [UP, UP, { view: { lag: -1n } }] }, { s2: 'quorum, catchUp s3' }],
  [
    'a store has not applied its log',
    { stores: [UP, UP, { own: { appliedIndex: 1n } }] },
    { s2: 'quorum, catchUp s3' },
  ],
  ['a store has a new data directory', { stores: [UP, UP, { own: { nodeId: 77 } }] }, { s2: 'quorum, absent s3' }],
  [
    'a store is quarantined',
    { stores: [UP, UP, { own: { quarantine: { reason: 'x', sinceUnixMs: 1n } } }] },
    { s2: 'quorum, absent s3' },
  ],
  ["a store's files were deleted", { stores: [UP, UP, { alarm: 'DELETED' }] }, { s3: 'dataDeleted s3', s2: 'yes' }],
  [
    'a store has a CERTIFICATE alarm',
    { stores: [UP, UP, { alarm: 'CERTIFICATE' }] },
    { s3: 'certificate s3', s2: 'certificate s3', a1: 'certificate s3' },
  ],
  ['a learner beside two voters', { stores: [UP, UP, LEARNER] }, { s2: 'quorum', s3: 'yes' }],
  ['a learner lags', { stores: [UP, UP, UP, { view: { role: 'learner', lag: 500n } }] }, { s2: 'yes' }],
  ['a learner is down', { stores: [UP, UP, UP, { ...LEARNER, error: REFUSED }] }, { s2: 'absent s4' }],
  [
    'a learner awaits promotion',
    { stores: [UP, UP, UP, { view: { role: 'learner', wantsVote: true } }] },
    { s2: 'catchUp s4' },
  ],
  ['a voter is leaving', { stores: [UP, UP, UP, { view: { role: 'leaving' } }] }, { s2: 'catchUp s4' }],
  ['no quorum confirms the leader', { arbiter: 'no quorum' }, { s2: 'noLeader', a1: 'noLeader' }],
  ['the term has changed between two calls', { arbiter: { term: 5n } }, { s2: 'noLeader' }],
  [
    'the quorum is lost',
    { stores: [LEADERLESS, STORE_DOWN, { error: 'timed out' }], arbiter: 'no quorum' },
    { s1: 'noLeader, absent s2, absent s3', s2: 'yes', s3: 'noLeader, absent s2, absent s3' },
  ],
  [
    "the quorum is lost, and a running store's error quotes a refused connection",
    { stores: [LEADERLESS, STORE_DOWN, { error: 's2: connect ECONNREFUSED' }], arbiter: 'no quorum' },
    { s2: 'yes', s3: 'noLeader, absent s2, absent s3' },
  ],
  [
    'only a follower is reachable',
    { stores: [STORE_DOWN, UP, STORE_DOWN], arbiter: 'no quorum' },
    { s3: 'noLeader, absent s1, absent s3' },
  ],
  ['an AllocSvr has stopped cleanly', { allocs: [STOPPED, UP, UP] }, { a2: 'absent a1', s2: 'absent a1', a1: 'yes' }],
  ['one of two AllocSvrs has stopped', { allocs: [STOPPED, UP] }, { a2: 'lastAlloc, absent a1' }],
  ['all AllocSvrs have stopped', { allocs: [STOPPED, STOPPED], orphanCount: 20 }, { a1: 'yes' }],
  [
    'an AllocSvr has crashed before the leader noticed',
    { allocs: [{ error: REFUSED }, UP, UP] },
    { a2: 'absent a1', a1: 'yes' },
  ],
  ['the only AllocSvr has crashed', { allocs: [{ error: REFUSED, view: { heardMsAgo: 1_400n } }] }, { a1: 'yes' }],
  ['only the leader reaches the only AllocSvr', { allocs: [{ error: 'timed out' }] }, { a1: 'lastAlloc' }],
  ['a supervisor has reported a crash', { allocs: [GONE, UP, UP] }, { a2: 'absent a1' }],
  ['an AllocSvr was removed', { allocs: [GONE, UP, UP], removed: ['a1'] }, { a2: 'yes', s2: 'yes', a1: 'yes' }],
  [
    'a removed AllocSvr still has sections',
    { allocs: [{ ...GONE, view: { state: 'gone' } }, UP, UP], removed: ['a1'] },
    { a2: 'moving' },
  ],
  [
    'a restarted AllocSvr has not registered',
    { allocs: [{ own: { incarnation: 'newer' } }, UP, UP] },
    { a2: 'absent a1' },
  ],
  ['sections still belong to a crashed incarnation', { orphanCount: 10 }, { a2: 'moving' }],
  ['an AllocSvr has no lease', { allocs: [{ own: { isServing: false } }, UP] }, { a2: 'lastAlloc, absent a1' }],
  [
    'an AllocSvr has not renewed with a new leader',
    { allocs: [{ view: { heardMsAgo: -1n } }, UP, UP] },
    { s2: 'absent a1' },
  ],
  ['an AllocSvr misses renewals', { allocs: [{ view: { heardMsAgo: 1_400n } }, UP, UP] }, { a2: 'absent a1' }],
  ['another AllocSvr answers at an address', { allocs: [{ own: { allocId: 'a2' } }, UP, UP] }, { a3: 'absent a1' }],
  ['an AllocSvr is draining', { allocs: [{ view: { state: 'draining' } }, UP, UP] }, { a2: 'moving a1' }],
  ['one of three AllocSvrs is drained', { allocs: [DRAINED, UP, UP] }, { a1: 'yes', a2: 'yes' }],
  ['one of two AllocSvrs is drained', { allocs: [DRAINED, UP] }, { a1: 'yes', a2: 'lastAlloc' }],
  [
    'a drained AllocSvr is exiting',
    { allocs: [{ ...DRAINED, own: { isServing: false } }, UP, UP] },
    { a2: 'absent a1' },
  ],
  ['an AllocSvr is drained and another is down', { allocs: [DRAINED, STOPPED, UP] }, { a1: 'yes' }],
  ['sections are moving', { arbiter: { movingCount: 3 } }, { a1: 'moving', s1: 'moving' }],
  ['a primary and its standby', { allocs: [UP, STANDBY] }, { a1: 'yes', a2: 'yes' }],
  ['the standby is down', { allocs: [UP, { ...STANDBY, error: REFUSED }] }, { a1: 'lastAlloc, absent a2' }],
  ['the arbiter is paused', { allocs: [UP, UP, STANDBY], arbiter: PAUSED }, { a1: 'paused', a3: 'yes', s2: 'yes' }],
  ['two workers', { allocs: [{ view: { id: 'm-1' } }, { view: { id: 'm-2' } }] }, { m: 'lastAlloc', 'm-1': 'yes' }],
  [
    'workers have replaced an AllocSvr of their name',
    { allocs: [GONE, { view: { id: 'a1-1' } }, { view: { id: 'a1-2' } }], removed: ['a1'] },
    { a1: 'lastAlloc' },
  ],
];

describe('checkStop:', () => {
  for (const [title, situation, expected] of ROWS) {
    const verdicts = Object.entries(expected).map(([names, verdict]) =>
      verdict === 'yes' ? `allows stopping ${names}` : `refuses to stop ${names} (${verdict})`,
    );
    it(`${title}: ${verdicts.join('; ')}`, () => {
      const actual = Object.keys(expected).map((names) => {
        const { canStop, obstacles } = checkStop(names.split(' '), factsOf(situation));
        return [names, canStop ? 'yes' : obstacles.map(({ kind, node }) => `${kind} ${node ?? ''}`.trim()).join(', ')];
      });
      expect(Object.fromEntries(actual)).to.deep.equal(expected);
    });
  }

  it('isLeader is true only for the leader', () => {
    expect(['s1', 's2', 'a1'].map((name) => checkStop([name], factsOf({})).isLeader)).to.deep.equal([
      true,
      false,
      false,
    ]);
  });

  it('an unknown name throws, with a hint on how to check a gateway', () => {
    expect(() => checkStop(['gateway-1'], factsOf({}))).to.throw(
      SeqError,
      /'gateway-1' \(nodes: s1, s2, s3, a1, a2, a3.*\/readyz/,
    );
  });
});

describe('waitForStop', () => {
  const yes = checkStop(['a1'], factsOf({}));
  const no = checkStop(['a1'], factsOf({ allocs: [UP, STOPPED, UP] }));
  const outage = new SeqError('UNAVAILABLE', 'no routing table');

  /** The last result repeats. */
  async function waited(...results: readonly (StopVerdict | SeqError)[]) {
    const clock = new VirtualClock();
    const told: string[] = [];
    let count = 0;
    const check = async (): Promise<StopVerdict> => {
      const result = results[Math.min(count++, results.length - 1)]!;
      if (result instanceof SeqError) throw result;
      return result;
    };
    const end = waitForStop(check, { clock, timeoutMs: 3_000, onWait: (why) => told.push(why) }).then(
      (verdict) => verdict.canStop,
      (error: SeqError) => error.code,
    );
    await clock.elapse(3_000);
    return { end: await end, told };
  }

  it('keeps polling through an outage, and reports each reason once', async () => {
    expect(await waited(outage, outage, no, no, yes)).to.deep.equal({
      end: true,
      told: [outage.message, no.obstacles[0]!.message],
    });
  });

  it('ends with the last verdict or error at the timeout', async () => {
    expect([(await waited(outage, no)).end, (await waited(no, outage)).end]).to.deep.equal([false, 'UNAVAILABLE']);
  });

  it('rejects immediately on a non-retryable error', async () => {
    expect((await waited(new SeqError('PERMISSION_DENIED', 'no'), yes)).end).to.equal('PERMISSION_DENIED');
  });
});
