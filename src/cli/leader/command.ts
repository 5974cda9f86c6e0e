import { SeqError } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { parseName } from '../../model/ids.ts';
import { memberNamed } from '../../model/member-checks.ts';
import { AdminServiceService as Admin } from '../../rpc/gen/seqsvr/v1/admin.ts';
import { defineCommand, defineNoun } from '../command.ts';
import { type ConnectionArgs, DRY_RUN, parseConnection, WAITING_OPTIONS } from '../connect/connection.ts';
import { type CheckedGroup, checkGroup } from '../member/checks.ts';
import { print } from '../print/output.ts';
import { type TableColumn, renderTable } from '../print/table.ts';
import { type ClusterSession, withSession } from '../connect/session.ts';
import { leaderOf } from '../../admin/store-finder.ts';
import { printDryRun, type Streams } from '../print/terminal.ts';
import { WATCH_OPTIONS, watching } from '../connect/watch.ts';

const SEARCH_PAUSE_MS = 200;
/** An election on slow disks takes several seconds. */
const TRANSFER_TIMEOUT = '15s';
const TRANSFER_HELP = `The default --timeout of this command is ${TRANSFER_TIMEOUT}.`;

/** `seqctl leader ...` */
export const leaderCommand = defineNoun({
  options: WAITING_OPTIONS,
  examples: { '$0 leader transfer': 'Transfer leadership to the most up-to-date voter' },
  lookAt: 'member list',
  seeAlso: ['member list'],
  commands: [
    defineCommand({
      usage: 'show',
      summary: 'Show the current leader',
      options: WATCH_OPTIONS,
      examples: { '$0 leader show -o json': 'Print the leader as JSON (exit code 3 if there is none)' },
      hasIds: true,
      run: (args, streams) => watching(args, streams, leaderShow),
    }),
    defineCommand({
      usage: 'transfer [name]',
      summary: 'Transfer leadership to another StoreSvr',
      positionals: { name: { type: 'string', describe: 'New leader (default: the most up-to-date healthy voter)' } },
      options: { 'dry-run': DRY_RUN },
      examples: { '$0 leader transfer store-2': 'Make store-2 the leader without failing any calls' },
      epilogue: TRANSFER_HELP,
      isChange: true,
      completes: 'members',
      run: (args, streams) =>
        leaderTransfer(
          { ...parseConnection(args, TRANSFER_TIMEOUT), name: args.name, isDryRun: args['dry-run'] },
          streams,
        ),
    }),
    defineCommand({
      usage: 'step-down',
      summary: 'Transfer leadership to the most up-to-date healthy voter',
      options: { 'dry-run': DRY_RUN },
      examples: { '$0 leader step-down': 'Move leadership away before maintenance' },
      epilogue: TRANSFER_HELP,
      isChange: true,
      run: (args, streams) =>
        leaderTransfer(
          { ...parseConnection(args, TRANSFER_TIMEOUT), name: undefined, isDryRun: args['dry-run'] },
          streams,
        ),
    }),
  ],
});

interface LeaderRow {
  readonly name: string;
  readonly id: number;
  readonly term: bigint;
  readonly address: string;
}

const COLUMNS: readonly TableColumn<LeaderRow>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'ID', cell: ({ id }) => String(id) },
  { title: 'TERM', cell: ({ term }) => String(term) },
  { title: 'ADDRESS', cell: ({ address }) => address },
];

/** `seqctl leader show` reports the leader without a quorum read. Throws UNAVAILABLE if there is none. */
function leaderShow(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withSession(args, (session) => show(session, streams, { args, kind: 'Leader' }));
}

/** `seqctl leader transfer [NAME]` resolves once leadership has moved. */
function leaderTransfer(
  args: ConnectionArgs & { readonly name: string | undefined; readonly isDryRun: boolean },
  streams: Streams,
): Promise<number> {
  const asked = args.name === undefined ? '' : parseName(args.name, 'NAME');
  return withSession(args, async (session) => {
    const { finder } = session;
    const { from, to: name } = await checkGroup(session, (group) => planTransfer(group, asked));
    const change = `leadership moves from ${from} to ${name}`;
    if (args.isDryRun) return printDryRun(streams, args, { command: 'leader transfer', change });
    try {
      await finder.callLeader((channel, options) => channel.call(Admin.transferLeader, { name }, options));
    } catch (error) {
      // The reply may be lost during the transfer, so check which store leads now.
      const isTransferred =
        SeqError.is(error) && !error.definite && leaderOf(await finder.search())?.status.name === name;
      if (!isTransferred) throw error;
    }
    return show(session, streams, { args, kind: 'LeaderTransferred' });
  });
}

/**
 * Chooses the next leader: `name`, or for '' the most up-to-date healthy voter. Throws INVALID_ARGUMENT if there is no
 * such voter beside the leader, and UNAVAILABLE while it is unhealthy.
 */
export function planTransfer(
  { members, leaderId }: CheckedGroup,
  name: string,
): { readonly from: string; readonly to: string } {
  const from = members.find(({ id }) => id === leaderId)?.name ?? 'nobody';
  const asked = name === '' ? members : [memberNamed(members, name)];
  const voters = asked.filter(({ id, role }) => id !== leaderId && role === 'voter');
  if (voters.length === 0 && name === '')
    throw new SeqError('INVALID_ARGUMENT', `no other member can lead: ${from} is the only voter`);
  if (voters.length === 0)
    throw new SeqError('INVALID_ARGUMENT', `${name} ${name === from ? 'is already the leader' : 'is not a voter'}`);
  const [to] = voters.filter(({ fault }) => !fault).sort((one, other) => Number(other.matchIndex - one.matchIndex));
  if (to !== undefined) return { from, to: to.name };
  const faults = voters.map((voter) => `${voter.name} ${voter.fault?.text}`).join(', and ');
  throw new SeqError('UNAVAILABLE', `only a healthy voter can lead, but ${faults}`, { definite: true });
}

async function show(
  { finder }: ClusterSession,
  { output }: Streams,
  what: { readonly args: ConnectionArgs; readonly kind: string },
): Promise<number> {
  let leader = leaderOf(await finder.search());
  // Keep searching, because an election takes only a second or two.
  while (leader === undefined && finder.leftMs > 0) {
    await finder.pause(SEARCH_PAUSE_MS);
    if (finder.leftMs > 0) leader = leaderOf(await finder.search());
  }
  if (leader === undefined) throw new SeqError('UNAVAILABLE', 'no responding store is the leader', { definite: true });
  const { nodeId, term, address } = leader.store;
  const row = { name: leader.status.name, id: nodeId, term, address };
  print(output, what.args.output, { kind: what.kind, body: row, table: renderTable(COLUMNS, [row], what.args.output) });
  return EXIT.ok;
}
