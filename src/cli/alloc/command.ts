import { SeqError } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { reasonFor } from '../../model/audit-reason.ts';
import { type AllocId, parseAllocId } from '../../model/ids.ts';
import { type GetArbiterResponse, PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.ts';
import { fetchRemovedAllocs, removeAlloc } from './removal.ts';
import { defineCommand, defineNoun } from '../command.ts';
import {
  type ConnectionArgs,
  DRY_RUN,
  parseConnection,
  REASON,
  WAIT,
  WAIT_DEFAULT,
  WAITING_OPTIONS,
  YES,
} from '../connect/connection.ts';
import { print } from '../print/output.ts';
import { renderTable } from '../print/table.ts';
import { ALLOC_COLUMNS, allocRow } from '../print/placement-rows.ts';
import { fetchArbiter, type ClusterSession, withSession } from '../connect/session.ts';
import { confirm, printDryRun, type Streams } from '../print/terminal.ts';
import { WATCH_OPTIONS, watching } from '../connect/watch.ts';

const NAME = { type: 'string', demandOption: true, describe: "AllocSvr name, as shown by 'alloc list'" } as const;

/** `seqctl alloc ...` */
export const allocCommand = defineNoun({
  options: WAITING_OPTIONS,
  examples: { '$0 alloc list': 'List AllocSvrs with their sections and leases' },
  lookAt: 'alloc list',
  seeAlso: ['section list', 'arbiter status'],
  absent: { lease: "use 'seqctl alloc list' for the time left on each lease, or 'seqctl lease show' for the settings" },
  commands: [
    defineCommand({
      usage: 'list',
      summary: 'List all AllocSvrs known to the leader',
      options: WATCH_OPTIONS,
      examples: { '$0 alloc list -o json': 'List AllocSvrs as JSON' },
      hasIds: true,
      run: (args, streams) => watching(args, streams, allocList),
    }),
    defineCommand({
      usage: 'drain <name>',
      summary: 'Hand off all sections of an AllocSvr with their exact counters, and stop assigning it new ones',
      positionals: { name: NAME },
      options: { wait: WAIT, reason: REASON, 'dry-run': DRY_RUN },
      examples: {
        '$0 alloc drain alloc-1': 'Drain alloc-1 and wait; it stays drained until it is resumed or restarted',
      },
      isChange: true,
      completes: 'allocs',
      run(args, streams) {
        const options = {
          ...parseConnection(args, args.wait ? WAIT_DEFAULT : undefined),
          name: args.name,
          waits: args.wait,
          reason: args.reason,
          isDryRun: args['dry-run'],
        };
        return allocDrain(options, streams);
      },
    }),
    defineCommand({
      usage: 'resume <name>',
      summary: 'Allow a drained AllocSvr to own sections again',
      positionals: { name: NAME },
      options: { reason: REASON, 'dry-run': DRY_RUN },
      examples: { '$0 alloc resume alloc-1': 'Return alloc-1 to service within a few seconds' },
      isChange: true,
      completes: 'allocs',
      run: (args, streams) =>
        allocResume(
          { ...parseConnection(args), name: args.name, reason: args.reason, isDryRun: args['dry-run'] },
          streams,
        ),
    }),
    defineCommand({
      usage: 'remove <name>',
      summary: 'Remove an AllocSvr that will not return (drain it first if it is running)',
      positionals: { name: NAME },
      options: { yes: YES, reason: REASON, 'dry-run': DRY_RUN },
      examples: {
        '$0 alloc remove alloc-9': 'Remove alloc-9; its sections move once its lease has expired',
        '$0 alloc remove alloc-9 --yes': 'Remove alloc-9 without confirmation',
      },
      isChange: true,
      completes: 'allocs',
      run(args, streams) {
        const options = {
          ...parseConnection(args),
          name: args.name,
          isConfirmed: args.yes,
          reason: args.reason,
          isDryRun: args['dry-run'],
        };
        return allocRemove(options, streams);
      },
    }),
  ],
});

type AllocArgs = ConnectionArgs & { readonly name: string; readonly reason: string; readonly isDryRun: boolean };

/** `seqctl alloc list` prints the leader's view of the AllocSvrs. It asks a drained one whether it still runs. */
function allocList(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withSession(args, async ({ finder }) => {
    const rows = await Promise.all(
      (await fetchArbiter(finder)).allocs.map(async (alloc) => {
        if (alloc.state !== 'draining' || alloc.sectionCount > 0) return allocRow(alloc);
        const role = (await finder.statusAt(alloc.address))?.role;
        const isServing = role?.$case === 'alloc' && role.value.allocId === alloc.id && role.value.isServing;
        return allocRow({ ...alloc, isServing });
      }),
    );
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
  return withSession(args, async (session) => {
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
  return withSession(args, async (session) => {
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
  return withSession(args, async (session) => {
    const arbiter = await fetchArbiter(session.finder);
    // The command succeeds again if it is repeated, as after a lost reply.
    const isRepeated =
      arbiter.allocs.every(({ id }) => id !== name) && (await fetchRemovedAllocs(session.finder)).includes(name);
    const { sectionCount, waitLeftMs } = isRepeated ? { sectionCount: 0, waitLeftMs: 0 } : requireAlloc(arbiter, name);
    const effect =
      sectionCount === 0
        ? 'it has no sections'
        : `its ${sectionCount} sections are unavailable until its lease expires (in ${waitLeftMs}ms), ` +
          `and their counters jump; 'seqctl alloc drain ${name}' avoids both`;
    const consequence = `this removes ${name} from the set until it registers again: ${effect}`;
    if (args.isDryRun) return printDryRun(streams, args, { command: 'alloc remove', change: consequence });
    await confirm({ consequence, word: name, isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
    if (!isRepeated) await removeAlloc(session.finder, { name, note: args.reason });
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
  { finder }: ClusterSession,
  { name, isOver, reason }: { name: AllocId; isOver: boolean; reason: string },
): Promise<void> {
  const request = { allocId: name, isOver, reason };
  await finder.callLeader((channel, options) => channel.call(Placement.drainAlloc, request, options));
}

async function printAlloc(
  session: ClusterSession,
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
