import { assert } from '../base/assert.ts';
import { type Clock, every, sleep } from '../base/clock.ts';
import { optional, refusalOf, SeqError } from '../base/errors.ts';
import type { Observer } from '../base/observer.ts';
import type { Random } from '../base/random.ts';
import { inSlices, type Steps } from '../base/slices.ts';
import type { UnderWay } from '../base/under-way.ts';
import { highestOf } from '../model/ceilings.ts';
import { NEWEST_LEVEL } from '../model/cluster-level.ts';
import { sectionCountOf } from '../model/geometry.ts';
import type { LeaseTerms } from '../model/lease.ts';
import { NO_CLUSTER } from '../model/no-cluster.ts';
import { isSame, showVersion, type Version } from '../model/version.ts';
import type { ConfChange } from '../raft/conf-change.ts';
import { type Applied, RaftDriver } from '../raft/driver/driver.ts';
import { TRANSFER_MAX_ELECTIONS } from '../raft/driver/handover.ts';
import type { RaftEvent } from '../raft/driver/ports.ts';
import { mostCaughtUp } from '../raft/leader.ts';
import { LogForkedError, LogLostError } from '../raft/log.ts';
import type { Message } from '../raft/message.ts';
import type { NodeId } from '../raft/types.ts';
import type { Transport } from '../rpc/transport.ts';
import { AgeGuard } from './age-guard.ts';
import { type Bootstrap, checkMembers, type ConfiguredMember, Bootstrapper } from './bootstrap.ts';
import { LevelKeeper, type LevelNotes, type LevelNotesFile, type LevelPeer } from './cluster-level.ts';
import type { StoreEvent } from './events.ts';
import { GroupAdmin, type MembershipAdmin } from './membership.ts';
import type { PeerMember } from './peer/handshake.ts';
import { PeerTransport } from './peer/transport.ts';
import { SharedProposals } from './shared-proposals.ts';
import { GrowthMeter } from './snapshot/growth.ts';
import { applyAll } from './snapshot/recover.ts';
import { ageOriginOf } from './snapshot/restart-state.ts';
import type { StateCopy } from './snapshot/source.ts';
import type { Command, Member } from './state/command.ts';
import { Divergence } from './state/consistency-check.ts';
import type { MembershipChange } from './state/membership-change.ts';
import { type AppliedEntry, Replica } from './state/replica.ts';
import type { ApplyResult } from './state/state-machine.ts';
import type { StoreState } from './state/state.ts';
import { type Identity, isJoiningMember } from './storage/data-dir.ts';
import { CorruptionError, NewerDataError } from './storage/errors.ts';
import type { OpenedStorage } from './storage/raft-storage.ts';

/** How often the leader reconciles the membership and every node sends its state hash. */
const MEMBER_CHECK_EVERY_MS = 1_000;
/** How often an unchanged state hash is sent again, in case a stream was down. */
const CHECKPOINT_RESEND_MS = 10_000;
/** How often a leadership transfer is polled. */
const TRANSFER_POLL_MS = 20;
/** How many election timeouts the caller of a transfer waits. The voters need as long for their disks as the target. */
const TRANSFER_WAIT_ELECTIONS = 2 * TRANSFER_MAX_ELECTIONS;

/** raft/options.ts describes what happens at each limit. */
const RAFT_LIMITS = {
  maxAppendBytes: 1024 * 1024,
  maxInflightMessages: 256,
  maxInflightBytes: 16 * 1024 * 1024,
  maxUncommittedBytes: 64 * 1024 * 1024,
  maxApplyBytes: 1024 * 1024,
};

export interface StoreNodeOptions {
  readonly name: string;
  readonly identity: Identity;
  /** `host:port` that others dial to reach the store API, and the peer listener. */
  readonly advertise: string;
  readonly peerAdvertise: string;
  /** The initial members or, for a joining node, the members that it knows. */
  readonly members: readonly ConfiguredMember[];
  /** Applied entries that stay in the log. */
  readonly keepLogEntries: number;
  /** The highest supported cluster level, NEWEST_LEVEL by default. Tests lower it to imitate the previous release. */
  readonly knownLevel?: number | undefined;
  /** This store's saved notes on the cluster level, and their file. */
  readonly levelNotes: { readonly file: LevelNotesFile; readonly notes: LevelNotes };
  /** The least numbers that old data jumps for each second of its age. 0 turns jumps off. */
  readonly jumpRate: number;
  /** Set only for `serve`: when its data last served, in Unix ms, in case that is below cluster level 4. */
  readonly soleServedAtMs?: number | undefined;
  readonly bootstrap: Bootstrap;
  /** The lease terms that the config file sets explicitly. */
  readonly leaseInFile?: Partial<LeaseTerms> | undefined;
  /** The number of key slots, if the config file sets it. */
  readonly keySlotsInFile?: number | undefined;
  /** The standbys of the first policy, if the config file names any. */
  readonly standbys?: readonly string[] | undefined;
  readonly heartbeatMs: number;
  /** Shortest election timeout, in ms; the longest is twice as long. */
  readonly electionMinMs: number;
  readonly opened: OpenedStorage;
  readonly clock: Clock;
  /** Defaults to gRPC. */
  readonly wire?: Transport | undefined;
  readonly random: Random;
  readonly observe: Observer<StoreEvent>;
  /** Called on a broken invariant, a storage error or corruption. The data can no longer be trusted. */
  readonly onFatal: (error: unknown) => void;
  /** Called when the cluster has removed this node, which must then stop. */
  readonly onRemoved: () => void;
}

/** Notifications for the roles that a StoreSvr hosts. */
export interface StoreNodeListener {
  /** This node is the leader and has applied an entry of its own term. */
  onLead(): void;
  onFollow(): void;
  /** The applied state has a new routing version. */
  onVersion(): void;
}

/** A StoreSvr without its network services: Raft, the replicated state and access to both. */
export class StoreNode {
  readonly identity: Identity;
  readonly transport: PeerTransport;
  readonly members: MembershipAdmin;
  readonly level: LevelKeeper;
  readonly #options: StoreNodeOptions;
  readonly #age: AgeGuard;
  readonly #replica: Replica;
  readonly #driver: RaftDriver<ApplyResult>;
  readonly #proposals = new SharedProposals((data) => this.#driver.propose(data));
  readonly #bootstrapper: Bootstrapper;
  readonly #group: GroupAdmin;
  readonly #divergence = new Divergence();
  readonly #growth = new GrowthMeter();
  readonly #listeners = new Set<StoreNodeListener>();
  /** The decision that this node proposed last. The arbiter has at most one pending. */
  #lastDecision:
    | { readonly arbiterTerm: number; readonly basedOn: Version; readonly cause: string | undefined }
    | undefined;
  /** The last term in which this node has begun to serve as the leader. */
  #servingTerm = 0;
  #isRemoved = false;
  /** The transport waits until a membership change is on disk. */
  #isRefreshDue = false;
  #isDivergenceReported = false;
  #lastCheckpointSent = { index: 0, atMs: 0 };
  #cancelMemberCheck: () => void = () => undefined;

  constructor(options: StoreNodeOptions) {
    this.#options = options;
    this.identity = options.identity;
    const { identity, opened, clock, random, observe } = options;
    this.#replica = new Replica(opened.state, (applied) => this.#onApplied(applied));
    if (this.state.cluster !== undefined) checkMembers(this.state, opened.confState);
    this.transport = this.#makeTransport();
    this.#age = this.#makeAgeGuard();
    this.#driver = new RaftDriver<ApplyResult>({
      raft: {
        id: identity.nodeId,
        ...ticksOf(options),
        ...RAFT_LIMITS,
        random,
        leastTerm: () => this.#age.leastTerm(),
      },
      tickMs: tickMsOf(options),
      hardState: opened.hardState,
      appliedIndex: opened.appliedIndex,
      confState: opened.confState,
      keptEntries: options.keepLogEntries,
      storage: opened.storage,
      transport: this.transport,
      machine: this.#replica,
      clock,
      observe: (event) => this.#onRaft(event),
      onFatal: (error) => this.#onRaftFailure(error),
    });
    this.#bootstrapper = new Bootstrapper({
      identity,
      members: options.members,
      bootstrap: options.bootstrap,
      leaseInFile: options.leaseInFile,
      keySlotsInFile: options.keySlotsInFile,
      standbys: options.standbys,
      electionMaxMs: options.electionMinMs * 2,
      clock,
      state: () => this.state,
      identityOf: (id) => this.#identityOf(id),
      isActive: (id) => this.members.list().some((member) => member.id === id && member.isActive),
      isConnected: (id) => this.transport.isConnected(id),
      requireReadyLeader: () => {
        if (!this.#driver.isReadyLeader) throw this.#notLeader();
      },
      hasCommands: () => hasCommands(opened.storage),
      knownLevelOf: (id) =>
        id === identity.nodeId ? this.#knownLevel : (this.transport.identityOf(id)?.knownLevel ?? 0),
      confState: () => this.#driver.core.confState,
      propose: (command) => this.propose(command),
      observe,
      onFatal: (error) => this.#fail(error),
    });
    this.#group = new GroupAdmin(this, (error) => this.#fail(error));
    this.members = this.#group;
    this.level = this.#makeLevelKeeper();
  }

  start(): void {
    this.#bootstrapper.check();
    this.transport.start();
    this.#driver.start();
    this.#cancelMemberCheck = every(this.#options.clock, MEMBER_CHECK_EVERY_MS, () => {
      this.#beginServing();
      this.#reconcileMembers();
      this.#age.reconcile();
      this.transport.queryMembers();
      this.#sendCheckpoint();
      this.#reconcileLevel();
      inSlices(this.#growth.sample(this.state, this.clock.nowMs()), this.clock);
    });
  }

  async stop(): Promise<void> {
    this.#cancelMemberCheck();
    this.transport.close();
    await this.level.stop();
    await this.#driver.stop();
    await this.#options.opened.storage.close();
  }

  listen(listener: StoreNodeListener): void {
    this.#listeners.add(listener);
  }

  /** The state as applied here. It may be stale on a follower. */
  get state(): StoreState {
    return this.#replica.state;
  }

  /** Equal on all nodes at an equal applied index. */
  get stateHash(): string {
    return this.#replica.hash;
  }

  /** Copies the state that is applied at the FIRST step. */
  *copyState(): Steps<StateCopy> {
    const position = { index: this.#driver.appliedIndex, term: this.raft.term, stateHash: this.stateHash };
    const data = yield* this.#replica.snapshotInSteps();
    return { ...position, data, growth: yield* this.#growth.peak() };
  }

  get clock(): Clock {
    return this.#options.clock;
  }

  /** The source of the key hash's secret. */
  get random(): Random {
    return this.#options.random;
  }

  /** The Raft core, for status and tools. Callers must not modify it. */
  get raft() {
    return this.#driver.core;
  }

  /** The Raft driver's stats, its number of pending proposals and the age of its current write. */
  get work(): Pick<RaftDriver<ApplyResult>, 'stats' | 'pendingCount' | 'stalledMs'> {
    return this.#driver;
  }

  get underWay(): UnderWay {
    return { ...this.#driver.underWay, ...this.transport.underWay };
  }

  /** See Bootstrapper.awaitsCreation. */
  get awaitsCreation(): boolean {
    return this.#bootstrapper.awaitsCreation;
  }

  /** Lets this process create its cluster by itself. Only for data that may be lost, or with the operator's consent. */
  permitCreation(): void {
    this.#bootstrapper.permitCreation();
    this.#reconcileMembers();
  }

  /** Rejects like Bootstrapper.create(). */
  async createCluster(): Promise<{ readonly clusterId: string; readonly isCreated: boolean }> {
    return { clusterId: this.identity.clusterId, isCreated: await this.#bootstrapper.create() };
  }

  /** Whether a peer has reported that this node was removed. */
  get isRemoved(): boolean {
    return this.#isRemoved;
  }

  /** Whether this node is the leader and has taken the steps of a new one, so that it may reply and plan. */
  get isLeading(): boolean {
    return this.#driver.isReadyLeader && this.#servingTerm === this.raft.term;
  }

  /** Throws NOT_LEADER, with a redirect if the leader is known, unless this node is the leader. */
  requireLeading(): void {
    if (!this.isLeading) throw this.#notLeader();
  }

  /**
   * Resolves once the command is committed and applied here. Rejects as RaftDriver.propose does.
   *
   * The `cause` of an arbiter's decision is added to this node's event for the entry. It is NOT written to the log:
   * only the proposer counts a decision.
   */
  async propose(command: Command, cause?: string): Promise<Applied<ApplyResult>> {
    if (isDecision(command)) this.#lastDecision = { arbiterTerm: command.arbiterTerm, basedOn: command.basedOn, cause };
    try {
      return await this.#proposals.propose(command);
    } catch (error) {
      throw this.#withRedirect(error);
    }
  }

  /** Resolves once a quorum has confirmed this leader after the call, and everything committed by then is applied. */
  async confirmLeadership(): Promise<void> {
    try {
      await this.#driver.confirmLeadership();
    } catch (error) {
      throw this.#withRedirect(error);
    }
    // An AllocSvr on this machine renews as soon as the clock is set, and must not get a lease for misjudged data.
    this.#age.checkClock();
    this.requireLeading();
  }

  /** Whether a quorum confirms a leader, and this store applies in time all that was committed before the call. */
  async isCaughtUp(): Promise<boolean> {
    return !((await this.#driver.readIndex().catch(refusalOf)) instanceof SeqError);
  }

  /** Resolves once the change is committed and applied here. Rejects as RaftDriver.changeMembers does. */
  async changeMembers(change: ConfChange): Promise<Applied<ApplyResult>> {
    try {
      return await this.#driver.changeMembers(change);
    } catch (error) {
      throw this.#withRedirect(error);
    }
  }

  /**
   * Transfers leadership to `name`, by default to the most caught-up active voter. Resolves once another node leads.
   * Rejects with NOT_LEADER, INVALID_ARGUMENT, or UNAVAILABLE if the transfer was abandoned.
   */
  async transferLeader(name: string | undefined): Promise<{ readonly name: string }> {
    this.requireLeading();
    const to = this.#transferee(name);
    const { term } = this.raft;
    this.#driver.transferLeader(to.id);
    const limitMs = TRANSFER_WAIT_ELECTIONS * this.#options.electionMinMs;
    for (let waitedMs = 0; waitedMs < limitMs; waitedMs += TRANSFER_POLL_MS) {
      await sleep(this.#options.clock, TRANSFER_POLL_MS);
      const { leaderId } = this.raft;
      if (this.raft.term > term && leaderId !== undefined && leaderId !== this.identity.nodeId)
        return { name: this.state.member(leaderId)?.name ?? String(leaderId) };
      if (this.raft.role === 'leader' && this.raft.transferee === undefined && waitedMs > 0) break;
    }
    throw new SeqError('UNAVAILABLE', `leadership was not taken over by ${to.name} in time`, { definite: false });
  }

  #transferee(name: string | undefined): { readonly id: NodeId; readonly name: string } {
    const [voters] = this.raft.voters;
    if (name === undefined && voters.length === 1)
      throw new SeqError('INVALID_ARGUMENT', `no other member can lead: ${this.#options.name} is the only voter`);
    const found = this.state.members.find((member) =>
      name === undefined ? member.id === mostCaughtUp(this.raft) : member.name === name,
    );
    if (found === undefined && name === undefined)
      throw new SeqError('UNAVAILABLE', 'no other voter answers', { definite: true });
    if (found === undefined) throw new SeqError('INVALID_ARGUMENT', `unknown member ${name}`);
    if (!voters.includes(found.id) || found.id === this.identity.nodeId)
      throw new SeqError(
        'INVALID_ARGUMENT',
        `${found.name} ${found.id === this.identity.nodeId ? 'is already the leader' : 'is not a voter'}`,
      );
    return found;
  }

  get #knownLevel(): number {
    return this.#options.knownLevel ?? NEWEST_LEVEL;
  }

  #makeLevelKeeper(): LevelKeeper {
    const { levelNotes, clock, observe, onFatal, identity } = this.#options;
    return new LevelKeeper({
      port: {
        level: () => this.state.level,
        isLeading: () => this.isLeading,
        ageOrigin: (servedAtMs) => ageOriginOf(this.state, servedAtMs),
        peers: () =>
          this.state.members
            .filter(({ id }) => id !== identity.nodeId)
            .map(({ id, name }) => this.#levelPeer(id, name)),
        allocs: () => this.state.allocs.filter(({ state }) => state !== 'gone'),
        requireLeading: () => this.requireLeading(),
        propose: (command) => this.propose(command),
      },
      knownLevel: this.#knownLevel,
      ...levelNotes,
      clock,
      observe,
      onFatal,
    });
  }

  #makeAgeGuard(): AgeGuard {
    const port = {
      state: () => this.state,
      term: () => this.raft.term,
      isLeading: () => this.isLeading,
      isSoleVoter: () => this.raft.voters.flat().every((id) => id === this.identity.nodeId),
      resign: () => this.#driver.stepDown(),
      isCaughtUp: () => this.isCaughtUp(),
      propose: (command: Command) => this.propose(command),
      wake: () => this.#beginServing(),
    };
    return new AgeGuard({ ...this.#options, port });
  }

  #levelPeer(id: NodeId, name: string): LevelPeer {
    return { name, knownLevel: this.transport.identityOf(id)?.knownLevel, isConnected: this.transport.isConnected(id) };
  }

  #makeTransport(): PeerTransport {
    const { identity, name, advertise, peerAdvertise, clock, wire, random, observe, onRemoved } = this.#options;
    return new PeerTransport({
      identity,
      self: { name, address: advertise, peerAddress: peerAdvertise },
      peers: () => this.#peers(),
      memberTable: () => this.state,
      // A store exits when it is told. Until the removal is on disk, this node needs its vote after a restart.
      isRemoved: (uuid) =>
        !this.#driver.isSavingMembers && this.state.removed.some(({ nodeUuid }) => nodeUuid === uuid),
      isJoining: () => isJoiningMember(identity) && this.state.cluster === undefined,
      knownLevel: this.#knownLevel,
      level: () => this.state.level,
      receive: (message) => this.#receive(message),
      onHello: () => this.#reconcileMembers(),
      onCheckpoint: (from, { appliedIndex, stateHash }) => this.#onCheckpoint(from, { index: appliedIndex, stateHash }),
      onLevelNotes: (from, notes) => this.level.merge(notes, { isLeader: from === this.raft.leaderId }),
      onUnreachable: (id) => this.#driver.reportUnreachable(id),
      onSnapshotSent: (id, ok) => this.#driver.reportSnapshot(id, ok),
      onRemoved: () => {
        this.#isRemoved = true;
        onRemoved();
      },
      clock,
      wire,
      random,
      observe,
    });
  }

  /**
   * The committed members or, before the bootstrap, the configured ones. An address comes from the member's own hello,
   * else from the config file (which may be newer than the member table), else from the table.
   */
  #peers(): readonly PeerMember[] {
    const { members: configured } = this.#options;
    const committed = this.state.members;
    // Peers reject a joining node until it is added, so it waits for them to dial it.
    const initialMembers = isJoiningMember(this.identity)
      ? []
      : configured.map((member) => ({ ...member, nodeUuid: undefined }));
    const all = committed.length > 0 ? [...committed, ...this.#missedMembers()] : initialMembers;
    return all.map(({ id, name, nodeUuid, peerAddress }) => {
      const reported = this.transport.identityOf(id);
      const own =
        reported !== undefined && (nodeUuid === undefined || reported.nodeUuid === nodeUuid) ? reported : undefined;
      return {
        id,
        name,
        nodeUuid,
        peerAddress: own?.peerAddress ?? configured.find((member) => member.id === id)?.peerAddress ?? peerAddress,
      };
    });
  }

  /**
   * Stores that joined according to the config file, but not according to the applied state. An operator introduces
   * them this way when no known peer is left to do so. A joining store draws its id with its data directory.
   */
  #missedMembers() {
    const listed = new Set([...this.state.members, ...this.state.removed].map(({ id }) => id));
    const missed = this.#options.members.filter(({ id }) => isJoiningMember({ nodeId: id }) && !listed.has(id));
    return missed.map((member) => ({ ...member, nodeUuid: undefined }));
  }

  #identityOf(id: NodeId): Member | undefined {
    const { identity, name, advertise, peerAdvertise } = this.#options;
    if (id === identity.nodeId)
      return { id, name, nodeUuid: identity.nodeUuid, peerAddress: peerAdvertise, address: advertise };
    const reported = this.transport.identityOf(id);
    if (reported === undefined) return undefined;
    const { nodeUuid, peerAddress, address } = reported;
    return { id, name: reported.name, nodeUuid, peerAddress, address };
  }

  /** A snapshot replaces the log, so only its generation can show that it would undo a jump that is committed here. */
  #receive(message: Message): void {
    const isNewSnapshot =
      message.type === 'snapshot' &&
      message.term >= this.raft.term &&
      message.snapshot.index > this.raft.log.commitIndex;
    const [sent, own] = [
      isNewSnapshot && this.#replica.generationOf(message.snapshot.data),
      this.state.version.generation,
    ];
    if (sent && sent < own)
      return this.#failAsNewer(`the leader's state is of generation ${sent}, but this node has ${own}`);
    this.#driver.receive(message);
  }

  #withRedirect(error: unknown): unknown {
    return SeqError.is(error, 'NOT_LEADER') ? this.#notLeader() : error;
  }

  #notLeader(): SeqError {
    const { leaderId } = this.#driver.core;
    const known = this.state.members.length > 0 ? this.state.members : this.#options.members;
    const leader = leaderId === this.identity.nodeId ? undefined : known.find(({ id }) => id === leaderId);
    const message =
      leader === undefined ? 'no leader is known' : `${this.#options.name} does not lead, ${leader.name} does`;
    return new SeqError(
      'NOT_LEADER',
      this.awaitsCreation ? NO_CLUSTER : message,
      optional('redirect', leader && { id: leader.name, address: leader.address }),
    );
  }

  #onRaft(event: RaftEvent): void {
    this.#options.observe(event);
    if (event.type === 'leaderReady') {
      this.#beginServing();
      this.#reconcileMembers();
    } else if (event.type === 'roleChanged' && event.role !== 'leader') {
      this.#age.stepDown();
      for (const listener of this.#listeners) listener.onFollow();
      this.#options.clock.defer(() => this.#age.reconcile());
    } else if (event.type === 'written' && this.#isRefreshDue) {
      this.#membersChanged();
    }
  }

  #onApplied(applied: AppliedEntry): void {
    if (applied.type === 'restored') {
      this.#bootstrapper.check();
      this.#membersChanged();
      return this.#versionChanged();
    }
    emitApplied(applied, {
      version: this.state.version,
      cause: this.#causeOf(applied),
      observe: this.#options.observe,
    });
    const { result } = applied;
    if (applied.type === 'membership') {
      this.#membersChanged();
      if (result.type !== 'refused') this.#versionChanged();
      return;
    }
    const { command } = applied;
    if (command.type === 'init' || command.type === 'member') {
      this.#bootstrapper.check();
      this.#membersChanged();
    }
    if (command.type === 'init' || command.type === 'raiseLevel') this.#beginServing();
    // A store may be elected at any moment, so it confirms at once that it is in service.
    if (command.type === 'recordTime' || command.type === 'jump')
      this.#options.clock.defer(() => this.#age.reconcile());
    if (command.type !== 'raise' && command.type !== 'recordTime' && result.type !== 'refused') this.#versionChanged();
  }

  /** The cause of an applied decision, or `undefined` if this process did not propose it. */
  #causeOf(applied: AppliedEntry): string | undefined {
    if (applied.type !== 'command' || !isDecision(applied.command)) return undefined;
    const own = this.#lastDecision;
    return own?.arbiterTerm === applied.command.arbiterTerm && isSame(own.basedOn, applied.command.basedOn)
      ? own.cause
      : undefined;
  }

  /** A new leader migrates older data and lets old data jump BEFORE it serves. This takes the next of those steps. */
  #beginServing(): void {
    if (!this.#driver.isReadyLeader || this.isLeading || this.state.cluster === undefined) return;
    const migration = this.level.migration(this.#options.soleServedAtMs);
    if (migration !== undefined) return void this.propose(migration).catch(refusalOf);
    if (!this.#age.mayServe()) return;
    this.#servingTerm = this.raft.term;
    this.#age.reconcile();
    if (!this.isLeading) return;
    this.#bootstrapper.proposeFirstPolicy();
    for (const listener of this.#listeners) listener.onLead();
  }

  #versionChanged(): void {
    for (const listener of this.#listeners) listener.onVersion();
  }

  /** Defers the refresh, because it opens and closes streams and an entry is being applied right now. */
  #membersChanged(): void {
    this.#options.clock.defer(() => {
      this.#isRefreshDue = this.#driver.isSavingMembers;
      if (!this.#isRefreshDue) this.transport.refresh();
    });
  }

  /** On the leader, bootstraps the cluster, updates member addresses and promotes learners that have caught up. */
  #reconcileMembers(): void {
    if (!this.#driver.isReadyLeader) return;
    this.#bootstrapper.reconcile();
    if (this.isLeading) this.#group.reconcile();
  }

  /** Sends the notes to peers only if the cluster level can still rise or has ever been held. */
  #reconcileLevel(): void {
    this.level.reconcile();
    const { notes } = this.level;
    if (notes.number > 0 || this.state.level < this.#knownLevel) this.transport.sendLevelNotes(notes);
  }

  #sendCheckpoint(): void {
    const latest = this.#replica.checkpoints.latest;
    const nowMs = this.#options.clock.nowMs();
    if (
      latest === undefined ||
      (latest.index === this.#lastCheckpointSent.index && nowMs - this.#lastCheckpointSent.atMs < CHECKPOINT_RESEND_MS)
    )
      return;
    this.#lastCheckpointSent = { index: latest.index, atMs: nowMs };
    this.transport.sendCheckpoint({ appliedIndex: latest.index, stateHash: latest.stateHash });
  }

  /** Replicas at the same applied index must have the same state. A node that differs from the majority stops. */
  #onCheckpoint(from: NodeId, checkpoint: { readonly index: number; readonly stateHash: string }): void {
    this.#divergence.record(from, checkpoint);
    const [voters] = this.raft.voters;
    const verdict = this.#divergence.check(voters, (index) => this.#replica.checkpoints.at(index));
    if (verdict.type === 'alone')
      return this.#fail(
        new CorruptionError(`a majority of the voters holds another state after entry ${verdict.index} than this node`),
      );
    if (verdict.type === 'differs' && !this.#isDivergenceReported)
      this.#options.observe({ type: 'stateDiffers', from: verdict.from, index: verdict.index });
    this.#isDivergenceReported = verdict.type === 'differs';
  }

  #onRaftFailure(error: unknown): void {
    if (error instanceof LogForkedError) return this.#failAsNewer(error.message);
    // The leader saw entries acknowledged that this disk lacks, so it lost data or is an old copy (Raft hazard 29).
    this.#fail(error instanceof LogLostError ? new CorruptionError(error.message, { cause: error }) : error);
  }

  /** The whole log counts, because the lost history may have committed more of it than this node knows. */
  #failAsNewer(why: string): void {
    const state = this.#replica.parseSnapshot(this.#replica.snapshot());
    assert(state !== undefined, 'a snapshot made here can be read here');
    const { storage } = this.#options.opened;
    const { sections } = applyAll({ state, storage, appliedIndex: this.#driver.appliedIndex }).state;
    const highest = sections.map(({ maxSeq, ceilings }) => highestOf(maxSeq, ceilings));
    this.#fail(
      new NewerDataError(
        why,
        highest.reduce<bigint>((most, seq) => (seq > most ? seq : most), 0n),
      ),
    );
  }

  #fail(error: unknown): void {
    this.#options.onFatal(error);
  }
}

/** Half a heartbeat, so that a late tick costs little. */
function tickMsOf({ heartbeatMs }: { readonly heartbeatMs: number }): number {
  return Math.max(1, Math.floor(heartbeatMs / 2));
}

function ticksOf(options: { readonly heartbeatMs: number; readonly electionMinMs: number }): {
  readonly heartbeatTicks: number;
  readonly electionTicks: number;
} {
  return { heartbeatTicks: 2, electionTicks: Math.max(3, Math.ceil(options.electionMinMs / tickMsOf(options))) };
}

function isDecision(command: Command): command is Extract<Command, { type: 'assign' | 'planMove' }> {
  return command.type === 'assign' || command.type === 'planMove';
}

interface EventContext {
  /** The routing version after the entry. */
  readonly version: Version;
  readonly cause: string | undefined;
  readonly observe: Observer<StoreEvent>;
}

/** Emits the event for an applied entry. */
function emitApplied(applied: Exclude<AppliedEntry, { type: 'restored' }>, context: EventContext): void {
  const { observe } = context;
  const { result } = applied;
  const type = applied.type === 'command' ? applied.command.type : applied.change.type;
  if (result.type === 'refused')
    return observe({ type: 'commandRefused', command: type, code: result.code, why: result.why });
  if (applied.type === 'membership') emitChange(applied.change, observe);
  else emitCommand(applied.command, result, context);
}

function emitChange(change: MembershipChange, observe: Observer<StoreEvent>): void {
  if (change.type === 'add') {
    const { id, name, nodeUuid } = change.member;
    observe({ type: 'memberAdded', nodeId: id, name, nodeUuid });
  }
  if (change.type === 'promote') observe({ type: 'memberPromoted', nodeId: change.id });
  if (change.type === 'replace') observe({ type: 'memberReplacing', nodeId: change.id, oldId: change.oldId });
  if (change.type === 'remove') observe({ type: 'memberRemoved', nodeId: change.id });
}

function emitCommand(command: Command, result: ApplyResult, { version, cause, observe }: EventContext): void {
  if (command.type === 'init')
    observe({ type: 'initialised', clusterId: command.clusterId, sectionCount: sectionCountOf(command.geometry) });
  if (command.type === 'register')
    observe({
      type: 'allocRegistered',
      allocId: command.allocId,
      incarnation: command.incarnation,
      address: command.address,
    });
  if (isDecision(command) && result.type === 'decided') {
    const type = command.type === 'assign' ? 'sectionsAssigned' : 'movePlanned';
    observe({
      type,
      sectionCount: result.sectionCount,
      reason: command.reason,
      version: showVersion(version),
      ...optional('cause', cause),
    });
  }
  if (command.type === 'member')
    observe({ type: 'memberKnown', nodeId: command.id, nodeUuid: command.nodeUuid, peerAddress: command.peerAddress });
  if (command.type === 'drain')
    observe({ type: 'allocDraining', allocId: command.allocId, incarnation: command.incarnation });
  if (result.type === 'raises') for (const fold of result.folds ?? []) observe({ type: 'ceilingsFolded', ...fold });
  if (command.type === 'raiseLevel') observe({ type: 'levelRaised', level: command.level, reason: command.reason });
  if (command.type === 'release' && result.type === 'released')
    observe({
      type: 'sectionsReleased',
      allocId: command.allocId,
      releasedCount: result.releasedCount,
      refusedCount: result.refusedCount,
    });
}

/** Before a cluster is created, the log has only the empty entry of each election. */
function hasCommands(log: OpenedStorage['storage']): boolean {
  for (let index = log.firstIndex; index <= log.lastIndex; index += 1)
    if (log.entries(index, index, 0).some(({ data }) => data.length > 0)) return true;
  return false;
}
