import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { makeKeySlots } from '../../../src/model/keys.ts';
import { DEFAULT_POLICY } from '../../../src/model/policy.ts';
import { AUDIT_MAX } from '../../../src/store/state/state.ts';
import { EMPTY_CONF_STATE } from '../../../src/raft/types.ts';
import { Bootstrapper, type BootstrapperOptions } from '../../../src/store/bootstrap.ts';
import type { StoreEvent } from '../../../src/store/events.ts';
import type { Command } from '../../../src/store/state/command.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { CLUSTER_ID, GEOMETRY, INIT, TestReplica } from '../../harness/fixtures/store.ts';
import { nextTurn } from '../../harness/until.ts';

const uuidOf = (id: number): string => String(id).repeat(32);
const memberOf = (id: number) => ({ id, name: `s${id}`, peerAddress: `s${id}:7200`, address: `s${id}:7100` });
const MEMBERS = [1, 2, 3].map(memberOf);

describe('bootstrapper', () => {
  let store: TestReplica;
  let heard: Set<number>;
  let proposed: Command[];
  let fatal: unknown[];
  let told: StoreEvent[];

  beforeEach(() => {
    store = new TestReplica();
    heard = new Set();
    proposed = [];
    fatal = [];
    told = [];
  });

  function bootstrapper(change: Partial<BootstrapperOptions> = {}): Bootstrapper {
    const permitted = waiting(change);
    permitted.permitCreation();
    return permitted;
  }

  function waiting(change: Partial<BootstrapperOptions> = {}): Bootstrapper {
    return new Bootstrapper({
      identity: { clusterId: CLUSTER_ID, nodeId: 1, nodeUuid: uuidOf(1) },
      members: MEMBERS,
      bootstrap: { geometry: GEOMETRY, lease: INIT.lease, raiseBy: INIT.raiseBy },
      electionMaxMs: 1_000,
      clock: new VirtualClock(),
      state: () => store.state,
      identityOf: (id) => (id === 1 || heard.has(id) ? { ...memberOf(id), nodeUuid: uuidOf(id) } : undefined),
      isActive: () => true,
      isConnected: (id) => heard.has(id),
      requireReadyLeader: () => undefined,
      hasCommands: () => false,
      knownLevelOf: () => 3,
      confState: () => ({ ...EMPTY_CONF_STATE, voters: [1, 2, 3] }),
      propose: async (command) => {
        proposed.push(command);
        return { result: store.run(command) };
      },
      observe: (event) => told.push(event),
      onFatal: (error) => fatal.push(error),
      ...change,
    });
  }

  it('initialises the cluster at the highest level that all founding members support', async () => {
    heard.add(2).add(3);
    bootstrapper({ knownLevelOf: (id) => (id === 3 ? 3 : 4) }).reconcile();
    await Promise.resolve();
    expect(store.state.level).to.equal(3);
  });

  // Checks rule 46.
  it('commits key slots and the write timeout only in a new cluster', () => {
    heard.add(2).add(3);
    const added = { keySlots: makeKeySlots(64, Buffer.alloc(16, 1)), writeTimeoutMs: 1_000 };
    const bootstrap = { geometry: GEOMETRY, lease: INIT.lease, raiseBy: INIT.raiseBy, ...added };
    bootstrapper().reconcile();
    const upgraded = bootstrapper({ bootstrap, keySlotsInFile: 64 });
    upgraded.reconcile();
    upgraded.check();
    expect(store.state.cluster).not.to.have.any.keys('keySlots', 'writeTimeoutMs');
    expect(told.map((event) => event.type === 'settingIgnored' && event.setting)).to.deep.equal([
      'writeTimeout',
      'keySlots',
    ]);
    store = new TestReplica();
    bootstrapper({ bootstrap }).reconcile();
    expect(store.state.table()).to.deep.include(added);
  });

  it('proposes the configured standbys once, and nothing without them', () => {
    store.run(INIT);
    bootstrapper().proposeFirstPolicy();
    for (const standby of ['a', 'b']) bootstrapper({ standbys: [standby] }).proposeFirstPolicy();
    expect(proposed).to.have.length(1);
    expect(store.state.cluster?.policy).to.deep.include({ placement: 'primary-standby', standbys: ['a'] });
  });

  it("keeps an operator's policy, even the default one, and after the audit trail has forgotten it", () => {
    store.run(INIT);
    store.run({ type: 'setPolicy', policy: DEFAULT_POLICY, reason: '', atMs: 0 });
    bootstrapper({ standbys: ['a'] }).proposeFirstPolicy();
    for (let atMs = 0; atMs < AUDIT_MAX; atMs += 1)
      store.run({ type: 'setLease', lease: INIT.lease, reason: '', atMs });
    expect(store.state.audit.map(({ kind }) => kind)).not.to.include('setPolicy');
    bootstrapper({ standbys: ['a'] }).proposeFirstPolicy();
    expect(proposed).to.deep.equal([]);
  });

  it('creates no cluster until it is asked, and then only once', async () => {
    heard.add(2).add(3);
    const members = waiting();
    members.reconcile();
    expect([proposed, members.awaitsCreation]).to.deep.equal([[], true]);
    expect([await members.create(), await members.create(), members.awaitsCreation]).to.deep.equal([
      true,
      false,
      false,
    ]);
    expect(proposed.map(({ type }) => type)).to.deep.equal(['init']);
  });

  it('refuses to create while a member is disconnected, and keeps no permission for later', async () => {
    heard.add(2).add(3);
    const members = waiting({ isConnected: (id) => id !== 3 });
    expect(await members.create().catch(String)).to.include(`waiting for ${memberOf(3).name}`);
    members.reconcile();
    expect(proposed).to.deep.equal([]);
  });

  it('does not call a store empty if its log has unapplied commands, or if it waits to join', async () => {
    const joining = waiting({ identity: { clusterId: CLUSTER_ID, nodeId: 70_000, nodeUuid: uuidOf(1) } });
    expect([waiting({ hasCommands: () => true }).awaitsCreation, joining.awaitsCreation]).to.deep.equal([false, false]);
    expect(await joining.create().catch(String)).to.include('join: true');
  });

  // Checks Raft hazard 29.
  it('does not bootstrap until every member has been heard from', async () => {
    const members = bootstrapper();
    members.reconcile();
    heard.add(2);
    members.reconcile();
    expect(proposed).to.deep.equal([]);
    heard.add(3);
    members.reconcile();
    members.reconcile();
    await Promise.resolve();
    expect(proposed.map(({ type }) => type)).to.deep.equal(['init']);
    expect(store.state.members.map(({ id, nodeUuid }) => [id, nodeUuid])).to.deep.equal(
      [1, 2, 3].map((id) => [id, uuidOf(id)]),
    );
  });

  it('tries again after a proposal that failed, and ends the process for a bug', async () => {
    heard = new Set([2, 3]);
    let failure: unknown = new SeqError('UNAVAILABLE', 'lost its leadership');
    const members = bootstrapper({ propose: () => Promise.reject(failure) });
    members.reconcile();
    await Promise.resolve();
    expect(fatal).to.deep.equal([]);
    failure = new TypeError('a bug');
    members.reconcile();
    await nextTurn();
    expect(fatal.map(String)).to.deep.equal(['TypeError: a bug']);
  });

  it("commits a member's new address only if its nodeUuid matches", async () => {
    store.run({ ...INIT, members: MEMBERS.map((member) => ({ ...member, nodeUuid: uuidOf(member.id) })) });
    const moved = { ...memberOf(2), address: 'new:7100', nodeUuid: uuidOf(2) };
    const wiped = { ...memberOf(3), address: 'other:7100', nodeUuid: uuidOf(7) };
    const members = bootstrapper({ identityOf: (id) => (id === 2 ? moved : id === 3 ? wiped : undefined) });
    members.reconcile();
    await Promise.resolve();
    members.reconcile();
    expect(proposed).to.deep.equal([{ type: 'member', ...moved }]);
    expect(fatal).to.deep.equal([]);
  });

  it('keeps an updated address while the member is silent, and commits its announcement once it replies', () => {
    store.run(founded);
    heard.add(2);
    store.run({ type: 'member', ...memberOf(2), nodeUuid: uuidOf(2), address: 'new:7100' });
    bootstrapper({ isActive: (id) => id !== 2 }).reconcile();
    expect(proposed).to.deep.equal([]);
    bootstrapper().reconcile();
    expect(store.state.member(2)).to.include(memberOf(2));
  });

  const founded = { ...INIT, members: MEMBERS.map((member) => ({ ...member, nodeUuid: uuidOf(member.id) })) };
  const rows: readonly (readonly [string, Partial<BootstrapperOptions>, string])[] = [
    [
      'a nodeUuid that differs from the member table',
      { identity: { clusterId: CLUSTER_ID, nodeId: 1, nodeUuid: uuidOf(9) } },
      'is not the old node',
    ],
    [
      'a log of another cluster',
      { identity: { clusterId: 'd'.repeat(32), nodeId: 1, nodeUuid: uuidOf(1) } },
      'the log belongs to cluster',
    ],
    [
      'Raft members that differ from the member table',
      { confState: () => ({ ...EMPTY_CONF_STATE, voters: [1, 2] }) },
      'the members are 1, 2 by the Raft group and 1, 2, 3 by the member table',
    ],
    [
      'another geometry',
      { bootstrap: { ...INIT, geometry: { ...GEOMETRY, lastUid: 799n } } },
      'geometry is fixed at bootstrap',
    ],
    ['an election that could outlast the committed lease', { electionMaxMs: 1_500 }, 'two election rounds'],
  ];
  for (const [name, change, why] of rows) {
    it(`ends the process for ${name}`, () => {
      store.run(founded);
      bootstrapper(change).check();
      expect(fatal.map(String).join()).to.contain(why);
    });
  }

  it('check() reports nothing before the bootstrap, or if the configuration matches', () => {
    bootstrapper().check();
    store.run(founded);
    bootstrapper().check();
    expect([fatal, told]).to.deep.equal([[], []]);
  });

  it('check() reports a lease difference only for fields that the config file sets', () => {
    store.run(founded);
    const bootstrap = { ...INIT, lease: { leaseMs: 9_000, driftPpm: 1, marginMs: 1 } };
    bootstrapper({ bootstrap, leaseInFile: {} }).check();
    bootstrapper({ bootstrap, leaseInFile: { driftPpm: INIT.lease.driftPpm } }).check();
    expect([fatal, told]).to.deep.equal([[], []]);
    bootstrapper({ bootstrap, leaseInFile: { driftPpm: 1 } }).check();
    expect(told).to.have.length(1);
    expect(told[0]).to.deep.include({ setting: 'lease', configured: '2600ms, drift 1ppm, margin 100ms' });
  });

  it('check() emits settingIgnored if lease, raiseBy or members differ from the committed values', () => {
    store.run(founded);
    bootstrapper({
      bootstrap: { geometry: GEOMETRY, lease: { ...INIT.lease, leaseMs: 9_000 }, raiseBy: 77n },
      members: [1, 2].map(memberOf),
    }).check();
    expect(told).to.deep.equal([
      {
        type: 'settingIgnored',
        setting: 'lease',
        committed: '2600ms, drift 85000ppm, margin 100ms',
        configured: '9000ms, drift 85000ppm, margin 100ms',
      },
      { type: 'settingIgnored', setting: 'raiseBy', committed: '100', configured: '77' },
      { type: 'settingIgnored', setting: 'members', committed: '1, 2, 3', configured: '1, 2' },
    ]);
    expect(fatal).to.deep.equal([]);
  });
});
