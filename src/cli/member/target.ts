import { SeqError } from '../../base/errors.ts';
import type { GetStatusResponse, StoreStatus } from '../../rpc/gen/seqsvr/v1/admin.ts';
import type { ConnectionArgs } from '../connect/connection.ts';
import type { ClusterSession } from '../connect/session.ts';

export type MemberArgs = ConnectionArgs & { readonly name: string; readonly isDryRun: boolean };

/** The arguments of a command by which a store joins. */
export interface JoinArgs extends MemberArgs {
  readonly waits: boolean;
  /** Runs after the change, and before outdated contexts are reported. */
  readonly updateContext?: () => void;
}

/** A running store that is waiting to be added. */
export interface JoiningMember {
  readonly clusterId: string;
  readonly id: number;
  readonly name: string;
  readonly nodeUuid: string;
  readonly peerAddress: string;
  readonly address: string;
}

/**
 * Waits for the store at `address` and returns its identity. Throws INVALID_ARGUMENT or UNAVAILABLE unless it is ready
 * to join with the expected name and cluster. An existing member is accepted, so that the command can be repeated.
 */
export async function fetchJoiningMember(
  session: ClusterSession,
  expected: { readonly name: string; readonly address: string; readonly clusterId: string },
): Promise<JoiningMember> {
  const { name, address } = expected;
  const status = await session.awaitStatus(
    address,
    (why) =>
      `${name} does not answer at ${address} (${why}): start it there first, ` +
      `with 'join: true' in its config ('seqctl member config ${name} ${address} --out FILE' writes one)`,
  );
  const store = storeOf(status, address);
  requireSameCluster(status, expected);
  if (status.name !== name) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `the store at ${address} is called ${status.name}, not ${name}: ` +
        `give its own name, or change 'name' in its config`,
    );
  }
  requireJoinable(store, expected);
  const { nodeId, nodeUuid, peerAddress } = store;
  // Use the address that the store advertises, not the one that this tool dialled.
  return { clusterId: status.clusterId, id: nodeId, name, nodeUuid, peerAddress, address: store.address };
}

export function storeOf(status: GetStatusResponse, address: string): StoreStatus {
  if (status.role?.$case === 'store') return status.role.value;
  throw new SeqError(
    'INVALID_ARGUMENT',
    `${status.name} at ${address} is an AllocSvr: members are StoreSvrs, so give the 'listen' address of one`,
  );
}

export function requireSameCluster(
  status: GetStatusResponse,
  { address, clusterId }: { readonly address: string; readonly clusterId: string },
): void {
  if (status.clusterId === clusterId) return;
  throw new SeqError(
    'INVALID_ARGUMENT',
    `${status.name} at ${address} belongs to cluster ${status.clusterId}, this one is ${clusterId}: ` +
      `set 'cluster' in its config and give it an empty dataDir`,
  );
}

function requireJoinable(
  { standing, quarantine }: StoreStatus,
  { name, address }: { readonly name: string; readonly address: string },
): void {
  if (quarantine !== undefined) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${name} at ${address} is quarantined (${quarantine.reason}): bring it back with 'seqctl member replace ${name}'`,
    );
  }
  if (standing === 'removed') {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${name} at ${address} was removed with the data that it has: ` +
        `give it an empty dataDir and 'join: true' in its config, and start it again`,
    );
  }
}
