import { EXIT } from '../../daemon/exit.ts';
import { type StoreFault, storeFaultOf } from '../../model/store-health.ts';
import type { GetStatusResponse, StoreMember } from '../../rpc/gen/seqsvr/v1/admin.ts';
import type { ConnectionArgs } from '../connect/connection.ts';
import { print } from '../print/output.ts';
import { type TableColumn, renderTable } from '../print/table.ts';
import type { ClusterSession } from '../connect/session.ts';
import type { Streams } from '../print/terminal.ts';

/** This many digits of a UUID distinguish the data directories of one set. */
const UUID_SHOWN = 8;

/** Prints a member from the quorum-confirmed list. */
export async function printMember(
  session: ClusterSession,
  { output }: Streams,
  what: { readonly args: ConnectionArgs; readonly kind: string; readonly is: (member: StoreMember) => boolean },
): Promise<number> {
  const { members, leaderId } = await session.list();
  const found = members.filter(what.is);
  const rows = await Promise.all(
    found.map(async (member) => memberRow(member, await session.finder.statusAt(member.address), leaderId)),
  );
  print(output, what.args.output, {
    kind: what.kind,
    body: { member: rows[0] },
    table: renderTable(MEMBER_COLUMNS, rows, what.args.output),
  });
  return EXIT.ok;
}

/** One row of `seqctl member list`. Unknown values are `undefined` and omitted from JSON. */
interface MemberRow {
  readonly name: string;
  readonly id: number;
  /** leader, voter, learner or leaving. */
  readonly role: string;
  /**
   * 'up', 'quarantined', 'empty', or:
   * - down: responds to neither the leader nor this tool.
   * - unheard: responds to this tool but not to the leader.
   * - unreachable: responds to the leader but not to this tool.
   * - replaced: the node at its address has a different data directory.
   * - diskStalled, behind, catchingUp: responds, but does not persist or replicate in time.
   */
  readonly state: string;
  readonly matchIndex: bigint | undefined;
  readonly lag: bigint | undefined;
  readonly peerAddress: string;
  readonly address: string;
  readonly nodeUuid: string;
  readonly wantsVote: boolean;
  readonly replacesId: number | undefined;
  /** Why the member is quarantined or unhealthy. */
  readonly reason: string | undefined;
}

export const MEMBER_COLUMNS: readonly TableColumn<MemberRow>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'ID', cell: ({ id }) => String(id) },
  { title: 'ROLE', cell: ({ role }) => role },
  { title: 'STATE', cell: ({ state }) => state },
  { title: 'MATCH', cell: ({ matchIndex }) => (matchIndex === undefined ? '' : String(matchIndex)) },
  { title: 'LAG', cell: ({ lag }) => (lag === undefined ? '' : String(lag)) },
  { title: 'PEER-ADDRESS', cell: ({ peerAddress }) => peerAddress },
  { title: 'ADDRESS', cell: ({ address }) => address },
  { title: 'UUID', cell: ({ nodeUuid }) => nodeUuid.slice(0, UUID_SHOWN) },
  { title: 'WHOLE-UUID', isWide: true, cell: ({ nodeUuid }) => nodeUuid },
  { title: 'WANTS-VOTE', isWide: true, cell: ({ role, wantsVote }) => (role === 'learner' ? yesOrNo(wantsVote) : '') },
  { title: 'REPLACES', isWide: true, cell: ({ replacesId }) => (replacesId === undefined ? '' : String(replacesId)) },
  { title: 'REASON', isWide: true, cell: ({ reason }) => reason ?? '' },
];

/** Combines a member with the status from its address. `leaderId` is `undefined` if there is no leader. */
export function memberRow(
  member: StoreMember,
  status: GetStatusResponse | undefined,
  leaderId: number | undefined,
): MemberRow {
  const { id, name, peerAddress, address, nodeUuid, wantsVote, matchIndex, lag, replacesId } = member;
  const store = status?.role?.$case === 'store' ? status.role.value : undefined;
  const fault = storeFaultOf({ own: store, member, progress: leaderId === undefined ? undefined : member });
  return {
    name,
    id,
    role: id === leaderId ? 'leader' : member.role,
    state: stateOf({
      member,
      answers: status !== undefined,
      store,
      fault,
      isActive: leaderId === undefined ? undefined : id === leaderId || member.isActive,
    }),
    matchIndex: matchIndex === 0n ? undefined : matchIndex,
    lag: lag < 0n ? undefined : lag,
    peerAddress,
    address,
    nodeUuid,
    wantsVote,
    replacesId: replacesId === 0 ? undefined : replacesId,
    reason: store?.quarantine?.reason ?? fault?.text,
  };
}

function yesOrNo(fact: boolean): string {
  return fact ? 'yes' : 'no';
}

function stateOf(facts: {
  readonly member: StoreMember;
  readonly answers: boolean;
  readonly store: { readonly nodeUuid: string; readonly quarantine?: object | undefined } | undefined;
  readonly fault: StoreFault | undefined;
  readonly isActive: boolean | undefined;
}): string {
  const { member, answers, store, fault, isActive } = facts;
  if (!answers) return isActive === true ? 'unreachable' : 'down';
  // A store that cannot read its identity is assumed to be the member at that address.
  if (store?.quarantine !== undefined && (store.nodeUuid === '' || store.nodeUuid === member.nodeUuid))
    return 'quarantined';
  if (fault?.kind === 'empty') return 'empty';
  if (store === undefined || (member.nodeUuid !== '' && store.nodeUuid !== member.nodeUuid)) return 'replaced';
  if (fault !== undefined && fault.kind !== 'disconnected') return fault.kind;
  return isActive === false ? 'unheard' : 'up';
}

/** Describes why a member is not a voter yet. Returns `undefined` if it is one. */
export function promotionProgress(member: StoreMember | undefined, name: string): string | undefined {
  if (member === undefined) return `${name} is not in the list of members`;
  if (member.role === 'voter') return undefined;
  if (!member.isActive) return `${name} is a ${member.role} and does not respond to the leader`;
  return `${name} is a ${member.role}${member.lag < 0n ? '' : `, ${member.lag} entries behind`}`;
}
