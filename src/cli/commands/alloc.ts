import type { Argv } from 'yargs';
import { SeqError } from '../../base/errors.js';
import { EXIT } from '../../daemon/exit.js';
import { reasonFor } from '../../model/audit-reason.js';
import { type AllocId, parseAllocId } from '../../model/ids.js';
import { type GetArbiterResponse, PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.js';
import { asLeaf, type Choose, type CliCommand, defineCommand } from '../command.js';
import {
  type ConnectionArgs,
  type ConnectionFlags,
  DRY_RUN,
  parseConnection,
  REASON,
  WAIT,
  WAIT_DEFAULT,
  WAITING_OPTIONS,
  YES,
} from '../connection.js';
import { print, renderTable } from '../output.js';
import { ALLOC_COLUMNS, allocRow } from '../placement-rows.js';
import { fetchArbiter, type StoreSession, withSession } from '../session.js';
import { confirm, printDryRun, type Streams } from '../terminal.js';
import { WATCH_OPTIONS, watching } from '../watch.js';

const NAME = { type: 'string', demandOption: true, describe: "AllocSvr name, as shown by 'alloc list'" } as const;

/** `seqctl alloc ...` */
export function allocCommand(streams: Streams, choose: Choose): CliCommand {
  return defineCommand((command) => {
    const group = command.options(WAITING_OPTIONS);
    for (const add of [addList, addDrain, addResume, addRemove]) add(group, streams, choose);
    return group.example('$0 alloc list', 'List AllocSvrs with their sections and leases');
  });
}

function addList(group: Argv<ConnectionFlags>, streams: Streams, choose: Choose): void {
  group.command(
    'list',
    'List all AllocSvrs known to the leader',
    (leaf) => asLeaf(leaf).options(WATCH_OPTIONS).example('$0 alloc list -o json', 'List AllocSvrs as JSON'),
    (args) => choose(watching(args, streams, async (connection, buffered) => allocList(connection, buffered))),
  );
}

function addDrain(group: Argv<ConnectionFlags>, streams: Streams, choose: Choose): void {
  group.command(
    'drain <name>',
    'Hand off all sections of an AllocSvr with their exact counters, and stop assigning it new ones',
    (leaf) =>
      asLeaf(leaf)
        .positional('name', NAME)
        .options({ wait: WAIT, reason: REASON, 'dry-run': DRY_RUN })
        .example('$0 alloc drain alloc-1', 'Drain alloc-1 and wait; it stays drained until it is resumed or restarted'),
    (args) =>
      choose(async () => {
        const options = {
          ...parseConnection(args, args.wait ? WAIT_DEFAULT : undefined),
          name: args.name,
          waits: args.wait,
          reason: args.reason,
          isDryRun: args['dry-run'],
        };
        return allocDrain(options, streams);
      }),
  );
}

function addResume(group: Argv<ConnectionFlags>, streams: Streams, choose: Choose): void {
  group.command(
    'resume <name>',
    'Allow a drained AllocSvr to own sections again',
    (leaf) =>
      asLeaf(leaf)
        .positional('name', NAME)
        .options({ reason: REASON, 'dry-run': DRY_RUN })
        .example('$0 alloc resume alloc-1', 'Return alloc-1 to service within a few seconds'),
    (args) =>
      choose(async () =>
        allocResume(
          { ...parseConnection(args), name: args.name, reason: args.reason, isDryRun: args['dry-run'] },
          streams,
        ),
      ),
  );
}

function addRemove(group: Argv<ConnectionFlags>, streams: Streams, choose: Choose): void {
  group.command(
    'remove <name>',
    'Remove an AllocSvr that will not return (drain it first if it is running)',
    (leaf) =>
      asLeaf(leaf)
        .positional('name', NAME)
        .options({ yes: YES, reason: REASON, 'dry-run': DRY_RUN })
        .example('$0 alloc remove alloc-9', 'Remove alloc-9; its sections move once its lease has expired')
        .example('$0 alloc remove alloc-9 --yes', 'Remove alloc-9 without confirmation'),
    (args) =>
      choose(async () => {
        const options = {
          ...parseConnection(args),
          name: args.name,
          isConfirmed: args.yes,
          reason: args.reason,
          isDryRun: args['dry-run'],
        };
        return allocRemove(options, streams);
      }),
  );
}

type AllocArgs = ConnectionArgs & { readonly name: string; readonly reason: string; readonly isDryRun: boolean };

/** `seqctl alloc list` prints the leader's view of the AllocSvrs. */
function allocList(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withSession(args, streams, async ({ finder }) => {
    const rows = (await fetchArbiter(finder)).allocs.map(allocRow);
    print(streams.output, args.output, {
      kind: 'AllocList',
      body: { allocs: rows },
      table: renderTable(ALLOC_COLUMNS, rows, args.output),
    });
    return EXIT.ok;
  });
}

/** `seqctl alloc drain NAME`. The AllocSvr keeps running but receives no sections until it is resumed or restarted. */
function allocDrain(args: AllocArgs & { readonly waits: boolean }, streams: Streams): Promise<number> {
  const name = parseAllocId(args.name);
  return withSession(args, streams, async (session) => {
    if (args.isDryRun) {
      const { sectionCount } = requireAlloc(await fetchArbiter(session.finder), name);
      return printDryRun(streams, args, {
        command: 'alloc drain',
        change: `this hands the ${sectionCount} sections of ${name} to others, with their exact counters`,
      });
    }
    await setDraining(session, { name, isOver: false, reason: reasonFor(`drain ${name}`, args.reason) });
    if (args.waits)
      await session.pollUntil(`the drain of ${name}`, async () =>
        drainProgress(await fetchArbiter(session.finder), name),
      );
    return printAlloc(session, streams, { args, kind: 'AllocDrained', name });
  });
}

/** `seqctl alloc resume NAME` ends a drain. */
function allocResume(args: AllocArgs, streams: Streams): Promise<number> {
  const name = parseAllocId(args.name);
  return withSession(args, streams, async (session) => {
    if (args.isDryRun) {
      const { state } = requireAlloc(await fetchArbiter(session.finder), name);
      const change =
        state === 'draining' ? `${name} gets its share of sections again` : `nothing changes: ${name} is ${state}`;
      return printDryRun(streams, args, { command: 'alloc resume', change });
    }
    await setDraining(session, { name, isOver: true, reason: reasonFor(`resume ${name}`, args.reason) });
    return printAlloc(session, streams, { args, kind: 'AllocResumed', name });
  });
}

/** `seqctl alloc remove NAME`. Any remaining sections are reassigned once the AllocSvr's lease has expired. */
function allocRemove(args: AllocArgs & { readonly isConfirmed: boolean }, streams: Streams): Promise<number> {
  const name = parseAllocId(args.name);
  return withSession(args, streams, async (session) => {
    const { sectionCount, waitLeftMs } = requireAlloc(await fetchArbiter(session.finder), name);
    const effect =
      sectionCount === 0
        ? 'it has no sections'
        : `its ${sectionCount} sections are unavailable until its lease expires (in ${waitLeftMs}ms), ` +
          `and their counters jump; 'seqctl alloc drain ${name}' avoids both`;
    const consequence = `this removes ${name} from the set until it registers again: ${effect}`;
    if (args.isDryRun) return printDryRun(streams, args, { command: 'alloc remove', change: consequence });
    await confirm({ consequence, word: name, isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
    const request = { allocId: name, reason: reasonFor(`remove ${name}`, args.reason) };
    await session.finder.callLeader((channel, options) => channel.call(Placement.removeAlloc, request, options));
    print(streams.output, args.output, {
      kind: 'AllocRemoved',
      body: { name, sections: sectionCount },
      table: `${name} is removed\n`,
    });
    return EXIT.ok;
  });
}

/** Describes why a drain is not complete. Returns `undefined` if the AllocSvr owns no sections. */
export function drainProgress(
  { allocs, heldBackBy }: Pick<GetArbiterResponse, 'allocs' | 'heldBackBy'>,
  name: AllocId,
): string | undefined {
  const alloc = requireAlloc({ allocs }, name);
  if (alloc.sectionCount === 0) return undefined;
  const word = `${name} still has ${alloc.sectionCount} sections`;
  if (alloc.state !== 'draining') return `${word}, and is ${alloc.state}: it was resumed or restarted in the meantime`;
  if (heldBackBy !== '') return `${word}, and the arbiter is held back: ${heldBackBy}`;
  const hasSuccessor = allocs.some(({ id, state, waitLeftMs }) => id !== name && state === 'joined' && waitLeftMs > 0);
  return hasSuccessor ? word : `${word}, and no other AllocSvr is there to take them`;
}

export async function setDraining(
  { finder }: StoreSession,
  { name, isOver, reason }: { name: AllocId; isOver: boolean; reason: string },
): Promise<void> {
  const request = { allocId: name, isOver, reason };
  await finder.callLeader((channel, options) => channel.call(Placement.drainAlloc, request, options));
}

async function printAlloc(
  session: StoreSession,
  { output }: Streams,
  what: { readonly args: AllocArgs; readonly kind: string; readonly name: AllocId },
) {
  const row = allocRow(requireAlloc(await fetchArbiter(session.finder), what.name));
  print(output, what.args.output, {
    kind: what.kind,
    body: { alloc: row },
    table: renderTable(ALLOC_COLUMNS, [row], what.args.output),
  });
  return EXIT.ok;
}

/** Throws INVALID_ARGUMENT, listing the known names, if there is no such AllocSvr. */
function requireAlloc({ allocs }: Pick<GetArbiterResponse, 'allocs'>, name: AllocId) {
  const alloc = allocs.find(({ id }) => id === name);
  if (alloc === undefined) {
    const names = allocs.map(({ id }) => id);
    throw new SeqError(
      'INVALID_ARGUMENT',
      `unknown AllocSvr ${name} (AllocSvrs: ${names.length === 0 ? 'none' : names.join(', ')})`,
    );
  }
  return alloc;
}
