import { SeqError } from '../../base/errors.ts';
import { isDialable } from '../../model/address.ts';
import { outdatedNodeError } from '../../model/cluster-level.ts';
import { isNewer, NO_VERSION, type Version } from '../../model/version.ts';
import type { NodeId } from '../../raft/types.ts';
import type { PeerInfo } from '../../rpc/auth/authenticator.ts';
import { type Hello, Lane, type Removed } from '../../rpc/gen/seqsvr/v1/raft.ts';
import type { RefusalReason } from '../events.ts';
import type { Identity } from '../storage/data-dir.ts';

/** The newest and the oldest version of the peer protocol that this program supports. */
const WIRE_VERSION = 2;
const OLDEST_WIRE_VERSION = 2;
/** Maximum peers that a node accepts beyond its own member table. This is more than a Raft group can use. */
const UNKNOWN_PEERS_MAX = 64;
/** Maximum characters of a name or an address in a hello. */
const TEXT_MAX = 256;
const ID128 = /^[0-9a-f]{32}$/;

/** Another member, from the committed member table or, before there is one, from the configuration. */
export interface PeerMember {
  readonly id: NodeId;
  /** `undefined` while unknown. */
  readonly name?: string;
  /** `host:port` of its peer listener. */
  readonly peerAddress: string;
  /** The uuid of the member's data directory, or `undefined` while the cluster does not know it. */
  readonly nodeUuid: string | undefined;
}

/** The committed members at one routing version. */
export interface MemberTable {
  readonly version: Version;
  readonly members: readonly (PeerMember & { readonly name: string; readonly nodeUuid: string })[];
}

export interface HandshakeOptions {
  readonly identity: Identity;
  /** This node's configured name and advertised addresses. */
  readonly self: { readonly name: string; readonly address: string; readonly peerAddress: string };
  /** The current members, possibly including this node. */
  readonly peers: () => readonly PeerMember[];
  /** The member table as applied here. */
  readonly memberTable: () => MemberTable;
  /** Whether the state on disk lists this data directory as removed. */
  readonly isRemoved: (nodeUuid: string) => boolean;
  /** The highest cluster level that this program supports. */
  readonly knownLevel: number;
  /** The committed cluster level, as applied here. */
  readonly level: () => number;
  /**
   * Whether this node is joining and has no member table yet. It then accepts any peer of its cluster that addresses it
   * by its uuid.
   */
  readonly isJoining: () => boolean;
}

/** What a peer reports about itself in its hello. */
export type PeerIdentity = Pick<Hello, 'nodeUuid' | 'name' | 'peerAddress' | 'address'> & {
  /** The highest cluster level that the peer supports. */
  readonly knownLevel: number;
};

export type PeerDecision =
  | { readonly type: 'accepted' }
  /** The cluster has removed the sender, which must be notified. */
  | { readonly type: 'removed' }
  | { readonly type: 'refused'; readonly reason: RefusalReason; readonly error: SeqError };

/** Builds and validates hellos. A peer's cluster, node id, data directory and wire version must match. */
export class Handshake {
  readonly #options: HandshakeOptions;
  /** Accepted peers by node id. The member table may not list their directories and addresses yet. */
  readonly #identities = new Map<NodeId, PeerIdentity>();
  /** The newest table that a peer has sent. It counts only while it is newer than this node's own. */
  #learnt: MemberTable = { version: NO_VERSION, members: [] };

  constructor(options: HandshakeOptions) {
    this.#options = options;
  }

  /** Builds the first frame that this node sends on a stream. */
  hello(to: NodeId, streamType: Lane): Hello {
    const { identity, self, knownLevel } = this.#options;
    const { clusterId, nodeId, nodeUuid } = identity;
    const versions = { wireVersion: WIRE_VERSION, oldestWireVersion: OLDEST_WIRE_VERSION };
    return {
      clusterId,
      nodeId,
      nodeUuid,
      toNodeId: to,
      toNodeUuid: this.uuidOf(to) ?? '',
      ...versions,
      lane: streamType,
      ...self,
      knownLevel,
    };
  }

  /** Builds the notice for a removed node. */
  removed(removedUuid: string): Removed {
    const { clusterId, nodeId, nodeUuid } = this.#options.identity;
    return { clusterId, nodeId, nodeUuid, removedUuid };
  }

  /**
   * Has no side effects, so open streams can be validated again. `expected` is the node that was dialed. The
   * certificate identity is `undefined` if no certificates are required, and on outbound streams, where TLS verifies
   * the host.
   */
  validateHello(
    hello: Hello,
    { expected, farEnd: peerInfo }: { readonly expected?: NodeId; readonly farEnd?: PeerInfo | undefined } = {},
  ): PeerDecision {
    const { identity, isRemoved, level } = this.#options;
    if (!isWellFormed(hello)) return refused('badFrame', 'PROTOCOL', 'the hello has invalid fields');
    const { wireVersion, oldestWireVersion, clusterId, nodeId, nodeUuid, toNodeId, toNodeUuid, name, knownLevel } =
      hello;
    if (wireVersion < OLDEST_WIRE_VERSION || oldestWireVersion > WIRE_VERSION) {
      const [theirs, ours] = [`${oldestWireVersion} to ${wireVersion}`, `${OLDEST_WIRE_VERSION} to ${WIRE_VERSION}`];
      return refused(
        'wireVersion',
        'PROTOCOL',
        `the peer speaks versions ${theirs} of the peer protocol, this node ${ours}`,
      );
    }
    if (clusterId !== identity.clusterId)
      return denied('otherCluster', `this node belongs to cluster ${identity.clusterId}, the peer to ${clusterId}`);
    if (toNodeId !== identity.nodeId)
      return denied('otherNode', `this is node ${identity.nodeId}, the peer expects node ${toNodeId}`);
    if (toNodeUuid !== '' && toNodeUuid !== identity.nodeUuid)
      return denied('otherNode', `this is data directory ${identity.nodeUuid}, the peer expects ${toNodeUuid}`);
    const impostor = peerInfo && this.#validateName(hello, peerInfo);
    if (impostor !== undefined) return impostor;
    if (isRemoved(nodeUuid)) return { type: 'removed' };
    const error = outdatedNodeError(name, { knownLevel, level: level() });
    if (error !== undefined) return { type: 'refused', reason: 'oldProgram', error };
    return this.#validateMember(nodeId, nodeUuid, { expected, namesThisDirectory: toNodeUuid === identity.nodeUuid });
  }

  /** Records an accepted peer, which binds its node id to its data directory. */
  accept({ nodeId, nodeUuid, name, peerAddress, address, knownLevel = 0 }: Hello): void {
    this.#identities.set(nodeId, { nodeUuid, name, peerAddress, address, knownLevel });
  }

  /**
   * Records the table of an ACCEPTED peer, so that this node can follow or elect a member whose addition it missed. An
   * unknown peer's own claim is never enough, because a removed store keeps its certificate. Quorums still follow
   * Raft's configuration alone. Throws PROTOCOL for an invalid table.
   */
  learn(table: MemberTable): void {
    if (table.members.length > UNKNOWN_PEERS_MAX || !table.members.every(isWellFormedMember))
      throw new SeqError(
        'PROTOCOL',
        `a member table must have at most ${UNKNOWN_PEERS_MAX} members, all with valid fields`,
      );
    if (isNewer(table.version, this.#learnt.version)) this.#learnt = table;
  }

  identityOf(id: NodeId): PeerIdentity | undefined {
    return this.#identities.get(id);
  }

  /** Validates a removal notice. Throws PROTOCOL unless it comes from the dialed peer and names this data directory. */
  checkRemoved({ clusterId, nodeId, nodeUuid, removedUuid }: Removed, expected: NodeId): void {
    const { identity } = this.#options;
    const known = this.uuidOf(expected);
    const isPeer =
      clusterId === identity.clusterId && nodeId === expected && (known === undefined || known === nodeUuid);
    if (!isPeer || removedUuid !== identity.nodeUuid)
      throw new SeqError(
        'PROTOCOL',
        `node ${nodeId} of cluster ${clusterId} says that ${removedUuid} was removed, ` +
          'but it is not the dialed peer or names another directory',
      );
  }

  /** The uuid of a peer's data directory, from the member table or else from its hello. */
  uuidOf(id: NodeId): string | undefined {
    return this.#find(id)?.nodeUuid ?? this.#identities.get(id)?.nodeUuid;
  }

  /** The peers to dial. A joining node dials back at the address in each hello, whatever its config file lists. */
  targets(): ReadonlyMap<NodeId, PeerMember> {
    const { identity, isJoining } = this.#options;
    const targets = new Map(this.#members().map((peer) => [peer.id, peer]));
    if (isJoining()) {
      for (const [id, peer] of this.#identities)
        if (isDialable(peer.peerAddress))
          targets.set(id, { id, name: peer.name, nodeUuid: peer.nodeUuid, peerAddress: peer.peerAddress });
    }
    targets.delete(identity.nodeId);
    return targets;
  }

  /** Forgets peers that are no longer members. */
  refresh(): void {
    if (this.#options.isJoining()) return;
    for (const id of this.#identities.keys()) if (this.#find(id) === undefined) this.#identities.delete(id);
  }

  /**
   * The names in the certificate, the hello and the member table must agree, so a stolen certificate can impersonate
   * only its own store.
   */
  #validateName({ nodeId, name }: Hello, { principal }: PeerInfo): PeerDecision | undefined {
    const known = this.#find(nodeId)?.name ?? name;
    if (principal?.name === name && known === name) return undefined;
    return denied(
      'otherName',
      `the certificate is of '${principal?.name ?? 'nobody'}', ` +
        `the peer says that it is '${name}', and node ${nodeId} is '${known}'`,
    );
  }

  #validateMember(
    nodeId: NodeId,
    nodeUuid: string,
    how: { readonly expected: NodeId | undefined; readonly namesThisDirectory: boolean },
  ): PeerDecision {
    const { identity, isJoining } = this.#options;
    const expected = how.expected ?? nodeId;
    if (nodeId !== expected || nodeId === identity.nodeId)
      return denied('unknownMember', `node ${nodeId} is not the member that was expected`);
    if (this.#find(nodeId) === undefined) {
      if (!isJoining() || !how.namesThisDirectory) return denied('unknownMember', `node ${nodeId} is not a member`);
      if (!this.#identities.has(nodeId) && this.#identities.size >= UNKNOWN_PEERS_MAX)
        return refused(
          'tooMany',
          'RESOURCE_EXHAUSTED',
          `this node is joining and knows ${UNKNOWN_PEERS_MAX} others already`,
        );
    }
    const known = this.uuidOf(nodeId);
    if (known === undefined || known === nodeUuid) return { type: 'accepted' };
    return denied(
      'wrongUuid',
      `node ${nodeId} is known with data directory ${known}, the peer has ${nodeUuid}: ` +
        'a wiped or replaced directory is not the old node; ' +
        `it must rejoin with 'join: true', and 'seqctl member config NAME --out FILE' writes that config`,
    );
  }

  #find(id: NodeId): PeerMember | undefined {
    return this.#members().find((peer) => peer.id === id);
  }

  /** The members that this node knows, and those that only a peer's newer table lists. */
  #members(): readonly PeerMember[] {
    const known = this.#options.peers();
    if (!isNewer(this.#learnt.version, this.#options.memberTable().version)) return known;
    return [...known, ...this.#learnt.members.filter(({ id }) => !known.some((peer) => peer.id === id))];
  }
}

function isWellFormed(hello: Hello): boolean {
  const { clusterId, nodeId, nodeUuid, toNodeId, toNodeUuid, lane: streamType, wireVersion, oldestWireVersion } = hello;
  const texts = [hello.name, hello.address, hello.peerAddress];
  return (
    ID128.test(clusterId) &&
    ID128.test(nodeUuid) &&
    (toNodeUuid === '' || ID128.test(toNodeUuid)) &&
    nodeId !== 0 &&
    toNodeId !== 0 &&
    oldestWireVersion <= wireVersion &&
    (streamType === Lane.LANE_CONTROL || streamType === Lane.LANE_APPEND || streamType === Lane.LANE_SNAPSHOT) &&
    texts.every((text) => text.length <= TEXT_MAX)
  );
}

function isWellFormedMember({ id, name, nodeUuid, peerAddress }: MemberTable['members'][number]): boolean {
  return (
    id !== 0 &&
    ID128.test(nodeUuid) &&
    name.length <= TEXT_MAX &&
    peerAddress.length <= TEXT_MAX &&
    isDialable(peerAddress)
  );
}

function denied(reason: RefusalReason, why: string): PeerDecision {
  return refused(reason, 'PERMISSION_DENIED', why);
}

function refused(
  reason: RefusalReason,
  code: 'PERMISSION_DENIED' | 'PROTOCOL' | 'RESOURCE_EXHAUSTED',
  why: string,
): PeerDecision {
  return { type: 'refused', reason, error: new SeqError(code, why) };
}
