import type { Clock } from '../base/clock.ts';
import { invalid, optional, SeqError } from '../base/errors.ts';
import type { Observer } from '../base/observer.ts';
import { type Geometry, isSameGeometry, showGeometry } from '../model/geometry.ts';
import type { KeySlots } from '../model/keys.ts';
import { checkElection, type LeaseTerms } from '../model/lease.ts';
import { DEFAULT_POLICY, parsePolicy } from '../model/policy.ts';
import { writeTimeoutMsOf } from '../model/stable.ts';
import type { ConfState } from '../raft/types.ts';
import type { StoreEvent } from './events.ts';
import type { Command, Member } from './state/command.ts';
import { AUDIT_MAX, type StoreState } from './state/state.ts';
import type { ApplyResult } from './state/state-machine.ts';
import { type Identity, isJoiningMember } from './storage/data-dir.ts';
import { CorruptionError } from './storage/errors.ts';

/** A member as listed in the configuration. The uuid of its data directory arrives with its hello. */
export type ConfiguredMember = Omit<Member, 'nodeUuid'>;

/** What the first leader of a new cluster commits. */
export interface Bootstrap {
  readonly geometry: Geometry;
  readonly lease: LeaseTerms;
  readonly raiseBy: bigint;
  /** `undefined` for a cluster without keys. A cluster that already exists never takes these slots. */
  readonly keySlots?: KeySlots | undefined;
  /** `undefined` for the default. */
  readonly writeTimeoutMs?: number | undefined;
}

export interface BootstrapperOptions {
  readonly identity: Identity;
  readonly members: readonly ConfiguredMember[];
  readonly bootstrap: Bootstrap;
  /** The lease terms that the config file sets explicitly. Defaults to `bootstrap.lease`. */
  readonly leaseInFile?: Partial<LeaseTerms> | undefined;
  /** The number of key slots, if the config file sets it. */
  readonly keySlotsInFile?: number | undefined;
  /** The standbys of the first policy, if the config file names any. */
  readonly standbys?: readonly string[] | undefined;
  /** The longest election timeout configured, in ms. */
  readonly electionMaxMs: number;
  readonly clock: Clock;
  readonly state: () => StoreState;
  /** A member's description from its hello, or `undefined` before one. For this node, its configuration. */
  readonly identityOf: (id: number) => Member | undefined;
  /** Whether a member currently replies to this leader. */
  readonly isActive: (id: number) => boolean;
  /** Whether this node has a connection to another member. */
  readonly isConnected: (id: number) => boolean;
  /** Throws NOT_LEADER unless this node is the Raft leader and has applied its log. */
  readonly requireReadyLeader: () => void;
  /** Whether the log has any command, applied or not. */
  readonly hasCommands: () => boolean;
  /** The highest cluster level that a member supports. Called only for members that have sent a hello. */
  readonly knownLevelOf: (id: number) => number;
  /** Raft's current configuration. */
  readonly confState: () => ConfState;
  /** Rejects with a SeqError if the command was not committed or its outcome is unknown. */
  readonly propose: (command: Command) => Promise<{ readonly result: ApplyResult }>;
  readonly observe: Observer<StoreEvent>;
  readonly onFatal: (error: unknown) => void;
}

/**
 * Bootstraps the cluster and updates each member's addresses from what that member reports about itself.
 *
 * Empty directories may be lost volumes, so the bootstrap needs an administrator's call or permitCreation(). Neither is
 * stored, or it would apply again after a loss.
 *
 * The bootstrap waits for a hello from EVERY configured member and commits their directory uuids in the same entry.
 * Otherwise a wiped and a never-used directory could form a majority while an intact one is down, and bootstrap a
 * second cluster over the first (Raft hazard 29).
 */
export class Bootstrapper {
  readonly #options: BootstrapperOptions;
  #isProposing = false;
  #mayCreate = false;

  constructor(options: BootstrapperOptions) {
    this.#options = options;
  }

  /** Whether this initial member holds no cluster, and will not create one by itself. */
  get awaitsCreation(): boolean {
    const { state, identity, hasCommands } = this.#options;
    return state().cluster === undefined && !this.#mayCreate && !isJoiningMember(identity) && !hasCommands();
  }

  /** Lets reconcile() create the cluster, for as long as this process runs. */
  permitCreation(): void {
    this.#mayCreate = true;
  }

  /**
   * Creates the cluster now, and resolves to false if it exists already. Rejects with NOT_LEADER, with UNAVAILABLE
   * while an initial member is missing, and with INVALID_ARGUMENT on a joining store.
   */
  async create(): Promise<boolean> {
    const { state, identity, members, isConnected, requireReadyLeader, propose } = this.#options;
    if (state().cluster !== undefined) return false;
    if (isJoiningMember(identity))
      throw invalid('a store with join: true cannot create a cluster: add it to one, or restore a snapshot');
    const missing = members.filter(({ id }) => id !== identity.nodeId && !isConnected(id)).map(({ name }) => name);
    const command = missing.length === 0 ? this.#initCommand() : undefined;
    if (command === undefined) {
      const message = `all initial stores must run and reach each other; waiting for ${missing.join(', ') || 'them'}`;
      throw new SeqError('UNAVAILABLE', message, { definite: true });
    }
    requireReadyLeader();
    return (await propose(command)).result.type === 'done';
  }

  /** Proposes the command that is due, if any. The leader calls this periodically, which also retries failures. */
  reconcile(): void {
    const command = this.#dueCommand();
    if (command === undefined || this.#isProposing) return;
    this.#isProposing = true;
    this.#options.propose(command).then(
      () => (this.#isProposing = false),
      (error: unknown) => {
        this.#isProposing = false;
        if (!(error instanceof SeqError)) this.#options.onFatal(error);
      },
    );
  }

  /**
   * Proposes the configured standbys if the audit trail proves that no policy was ever set. A leader calls this BEFORE
   * it accepts requests, so an operator's choice is either applied already or later in the log. For that reason only
   * the next leader retries a failure.
   */
  proposeFirstPolicy(): void {
    const { standbys, state, clock, propose, onFatal } = this.#options;
    const { cluster, audit } = state();
    if (standbys === undefined || cluster === undefined) return;
    if (cluster.auditCount > AUDIT_MAX || audit.some(({ kind }) => kind === 'setPolicy')) return;
    const policy = parsePolicy({ ...DEFAULT_POLICY, placement: 'primary-standby', standbys });
    const reason = 'primary-standby, with the standbys of the config file';
    propose({ type: 'setPolicy', policy, reason, atMs: clock.wallMs() }).catch((error: unknown) => {
      if (!(error instanceof SeqError)) onFatal(error);
    });
  }

  /** Ends the process unless the committed cluster matches this node's configuration and data directory. */
  check(): void {
    try {
      this.#check();
    } catch (error) {
      this.#options.onFatal(error);
    }
  }

  #dueCommand(): Command | undefined {
    const state = this.#options.state();
    if (state.cluster === undefined) return this.#mayCreate ? this.#initCommand() : undefined;
    for (const known of state.members) {
      const reported = this.#options.identityOf(known.id);
      if (reported === undefined || reported.nodeUuid !== known.nodeUuid) continue;
      const isCurrent =
        known.address === reported.address &&
        known.peerAddress === reported.peerAddress &&
        known.name === reported.name;
      // The last hello of a silent member may be older than an operator's update.
      if (!isCurrent && this.#options.isActive(known.id)) return { type: 'member', ...reported };
    }
    return undefined;
  }

  #initCommand(): Command | undefined {
    const { bootstrap, clock, identity, identityOf } = this.#options;
    const members: Member[] = [];
    for (const member of this.#options.members) {
      const nodeUuid = identityOf(member.id)?.nodeUuid;
      if (nodeUuid === undefined) return undefined;
      members.push({ ...member, nodeUuid });
    }
    const generation = Math.floor(clock.now().wallMs / 1000);
    const level = Math.min(...members.map(({ id }) => this.#options.knownLevelOf(id)));
    const { keySlots, writeTimeoutMs, ...settings } = bootstrap;
    const added = { ...optional('keySlots', keySlots), ...optional('writeTimeoutMs', writeTimeoutMs) };
    return { type: 'init', clusterId: identity.clusterId, generation, ...settings, ...added, members, level };
  }

  #check(): void {
    const { bootstrap, identity, electionMaxMs, keySlotsInFile, leaseInFile = bootstrap.lease } = this.#options;
    const state = this.#options.state();
    const { cluster } = state;
    if (cluster === undefined) return;
    if (cluster.clusterId !== identity.clusterId)
      throw invalid(`the log belongs to cluster ${cluster.clusterId}, but this node to ${identity.clusterId}`);
    if (!isSameGeometry(cluster.geometry, bootstrap.geometry)) {
      throw invalid(
        'geometry is fixed at bootstrap: ' +
          `committed ${showGeometry(cluster.geometry)}, configured ${showGeometry(bootstrap.geometry)}`,
      );
    }
    checkMembers(state, this.#options.confState());
    const own = state.member(identity.nodeId);
    if (own !== undefined && own.nodeUuid !== identity.nodeUuid) {
      throw invalid(
        `the cluster knows node ${identity.nodeId} with data directory ${own.nodeUuid}, ` +
          `this one is ${identity.nodeUuid}: a wiped or replaced directory is not the old node`,
      );
    }
    checkElection({ leaseMs: cluster.lease.leaseMs, electionMaxMs });
    this.#reportIgnored('lease', showLease(cluster.lease), showLease({ ...cluster.lease, ...leaseInFile }));
    this.#reportIgnored('raiseBy', cluster.raiseBy.toString(), bootstrap.raiseBy.toString());
    if (bootstrap.writeTimeoutMs !== undefined)
      this.#reportIgnored('writeTimeout', `${writeTimeoutMsOf(cluster)}ms`, `${bootstrap.writeTimeoutMs}ms`);
    if (keySlotsInFile !== undefined)
      this.#reportIgnored('keySlots', String(cluster.keySlots?.slotCount ?? 0), String(keySlotsInFile));
    // The configured members serve only for discovery.
    this.#reportIgnored('members', showIds(state.members), showIds(this.#options.members));
  }

  /** Reports a configured value that has no effect because a different one is committed. */
  #reportIgnored(setting: string, committed: string, configured: string): void {
    if (committed !== configured) this.#options.observe({ type: 'settingIgnored', setting, committed, configured });
  }
}

/** The member table and Raft's configuration change together, so a mismatch is corruption (Raft hazard 27). */
export function checkMembers(state: StoreState, { voters, votersOutgoing, learners }: ConfState): void {
  const ids = new Set([...voters, ...votersOutgoing, ...learners]);
  const inRaft = [...ids].sort((one, other) => one - other).join(', ');
  const inTable = state.members.map(({ id }) => id).join(', ');
  if (inRaft !== inTable)
    throw new CorruptionError(
      `the members are ${inRaft || 'nobody'} by the Raft group and ${inTable || 'nobody'} by the member table`,
    );
}

function showIds(members: readonly { readonly id: number }[]): string {
  return members
    .map(({ id }) => id)
    .sort((one, other) => one - other)
    .join(', ');
}

function showLease({ leaseMs, driftPpm, marginMs }: LeaseTerms): string {
  return `${leaseMs}ms, drift ${driftPpm}ppm, margin ${marginMs}ms`;
}
