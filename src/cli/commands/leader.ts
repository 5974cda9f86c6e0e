import { SeqError } from '../../base/errors.js';
import { EXIT } from '../../daemon/exit.js';
import { parseName } from '../../model/ids.js';
import { AdminServiceService as Admin, type ListMembersResponse } from '../../rpc/gen/seqsvr/v1/admin.js';
import { asLeaf, type Choose, type CliCommand, defineCommand } from '../command.js';
import { type ConnectionArgs, DRY_RUN, parseConnection, WAITING_OPTIONS } from '../connection.js';
import { type TableColumn, print, renderTable } from '../output.js';
import { type StoreSession, withSession } from '../session.js';
import { leaderOf } from '../store-finder.js';
import { printDryRun, type Streams } from '../terminal.js';
import { WATCH_OPTIONS, watching } from '../watch.js';

const SEARCH_PAUSE_MS = 200;

/** `seqctl leader ...` */
export function leaderCommand(streams: Streams, choose: Choose): CliCommand {
  return defineCommand((command) =>
    command
      .options(WAITING_OPTIONS)
      .command(
        'show',
        'Show the current leader',
        (leaf) =>
          asLeaf(leaf)
            .options(WATCH_OPTIONS)
            .example('$0 leader show -o json', 'Print the leader as JSON (exit code 3 if there is none)'),
        (args) => choose(watching(args, streams, async (connection, buffered) => leaderShow(connection, buffered))),
      )
      .command(
        'transfer [name]',
        'Transfer leadership to another StoreSvr',
        (leaf) =>
          asLeaf(leaf)
            .positional('name', { type: 'string', describe: 'New leader (default: the most up-to-date active voter)' })
            .option('dry-run', DRY_RUN)
            .example('$0 leader transfer store-2', 'Make store-2 the leader without failing any calls'),
        (args) =>
          choose(async () =>
            leaderTransfer({ ...parseConnection(args), name: args.name, isDryRun: args['dry-run'] }, streams),
          ),
      )
      .command(
        'step-down',
        'Transfer leadership to the most up-to-date active voter',
        (leaf) =>
          asLeaf(leaf)
            .option('dry-run', DRY_RUN)
            .example('$0 leader step-down', 'Move leadership away before maintenance'),
        (args) =>
          choose(async () =>
            leaderTransfer({ ...parseConnection(args), name: undefined, isDryRun: args['dry-run'] }, streams),
          ),
      )
      .example('$0 leader transfer', 'Transfer leadership to the most up-to-date voter'),
  );
}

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
  return withSession(args, streams, (session) => show(session, streams, { args, kind: 'Leader' }));
}

/** `seqctl leader transfer [NAME]` resolves once leadership has moved. */
function leaderTransfer(
  args: ConnectionArgs & { readonly name: string | undefined; readonly isDryRun: boolean },
  streams: Streams,
): Promise<number> {
  const name = args.name === undefined ? '' : parseName(args.name, 'NAME');
  return withSession(args, streams, async (session) => {
    const { finder } = session;
    if (args.isDryRun)
      return printDryRun(streams, args, {
        command: 'leader transfer',
        change: transferText(await session.list(), name),
      });
    try {
      await finder.callLeader((channel, options) => channel.call(Admin.transferLeader, { name }, options));
    } catch (error) {
      // The reply may be lost during the transfer, so check which store leads now.
      const isTransferred =
        SeqError.is(error) && !error.definite && name !== '' && leaderOf(await finder.search())?.status.name === name;
      if (!isTransferred) throw error;
    }
    return show(session, streams, { args, kind: 'LeaderTransferred' });
  });
}

/** Describes a transfer for --dry-run. Throws INVALID_ARGUMENT, listing the eligible voters, if `name` cannot lead. */
export function transferText(
  { members, leaderId }: Pick<ListMembersResponse, 'members' | 'leaderId'>,
  name: string,
): string {
  const from = members.find(({ id }) => id === leaderId)?.name ?? 'nobody';
  const voters = members.filter(({ id, role, isActive }) => id !== leaderId && role === 'voter' && isActive);
  const mostUpToDate = [...voters].sort((one, other) => Number(other.matchIndex - one.matchIndex))[0];
  const to = name === '' ? mostUpToDate : voters.find((voter) => voter.name === name);
  if (name !== '' && name === from) return `nothing changes: ${name} leads already`;
  if (to === undefined) {
    const names = voters.map((voter) => voter.name).join(', ');
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${name === '' ? 'nobody else can lead now' : `${name} cannot lead now`}; ` +
        `active voters besides ${from}: ${names === '' ? 'none' : names}`,
    );
  }
  return `leadership moves from ${from} to ${to.name}`;
}

async function show(
  { finder }: StoreSession,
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
