import type { Argv } from 'yargs';
import { SeqError } from '../../base/errors.js';
import { EXIT } from '../../daemon/exit.js';
import { type AllocId, parseAllocId } from '../../model/ids.js';
import { type GetArbiterResponse, PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.js';
import { asLeaf, type Choose, needOf } from '../command-tree.js';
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
import { ALLOC_COLUMNS, allocLine } from '../placement-rows.js';
import { askArbiter, type MemberSession, reasonFor, withMembers } from '../session.js';
import { confirm, printDryRun, type Voices } from '../terminal.js';
import { WATCH_OPTIONS, watching } from '../watch.js';

const NAME = { type: 'string', demandOption: true, describe: 'the name of an AllocSvr, as alloc list shows it' } as const;

type Add = (group: Argv<ConnectionFlags>, voices: Voices, choose: Choose) => void;

/** `seqctl alloc ...` */
export function addAlloc(program: Argv, voices: Voices, choose: Choose): void {
  program.command('alloc', 'see AllocSvrs, and empty them for maintenance', (command) => {
    const group = command.options(WAITING_OPTIONS).demandCommand(1, needOf('alloc'));
    for (const add of [addList, addDrain, addResume, addRemove]) add(group, voices, choose);
    return group.example('$0 alloc list', 'who is there, what each has, and who is silent');
  });
}

const addList: Add = (group, voices, choose) => {
  group.command(
    'list',
    'every AllocSvr as the leader hears it',
    (leaf) => asLeaf(leaf).options(WATCH_OPTIONS).example('$0 alloc list -o json', 'for a program'),
    (args) => choose(watching(args, voices, async (connection, shown) => allocList(connection, shown))),
  );
};

const addDrain: Add = (group, voices, choose) => {
  group.command(
    'drain <name>',
    'hand its sections to others, with their exact counters; its process goes on and gets no more',
    (leaf) =>
      asLeaf(leaf)
        .positional('name', NAME)
        .options({ wait: WAIT, reason: REASON, 'dry-run': DRY_RUN })
        .example('$0 alloc drain alloc-1', 'waits until it owns nothing; alloc resume or a restart ends it'),
    (args) =>
      choose(async () => {
        const options = {
          ...parseConnection(args, args.wait ? WAIT_DEFAULT : undefined),
          name: args.name,
          waits: args.wait,
          reason: args.reason,
          isDryRun: args['dry-run'],
        };
        return allocDrain(options, voices);
      }),
  );
};

const addResume: Add = (group, voices, choose) => {
  group.command(
    'resume <name>',
    'let it have sections again after a drain',
    (leaf) =>
      asLeaf(leaf)
        .positional('name', NAME)
        .options({ reason: REASON, 'dry-run': DRY_RUN })
        .example('$0 alloc resume alloc-1', 'it gets its share in a few seconds'),
    (args) => choose(async () => allocResume({ ...parseConnection(args), name: args.name, reason: args.reason, isDryRun: args['dry-run'] }, voices)),
  );
};

const addRemove: Add = (group, voices, choose) => {
  group.command(
    'remove <name>',
    'take out one that does not come back; drain it first if it lives',
    (leaf) =>
      asLeaf(leaf)
        .positional('name', NAME)
        .options({ yes: YES, reason: REASON, 'dry-run': DRY_RUN })
        .example('$0 alloc remove alloc-9', 'asks for the name once more; its lease is waited out')
        .example('$0 alloc remove alloc-9 --yes', 'in a script'),
    (args) =>
      choose(async () => {
        const options = { ...parseConnection(args), name: args.name, isConfirmed: args.yes, reason: args.reason, isDryRun: args['dry-run'] };
        return allocRemove(options, voices);
      }),
  );
};

export type AllocArgs = ConnectionArgs & { readonly name: string; readonly reason: string; readonly isDryRun: boolean };

/** `seqctl alloc list`: as the leader hears them. */
export function allocList(args: ConnectionArgs, voices: Voices): Promise<number> {
  return withMembers(args, voices, async ({ finder }) => {
    const lines = (await askArbiter(finder)).allocs.map(allocLine);
    print(voices.output, args.output, { kind: 'AllocList', body: { allocs: lines }, table: renderTable(ALLOC_COLUMNS, lines, args.output) });
    return EXIT.ok;
  });
}

/** `seqctl alloc drain NAME`: waits until it owns nothing. Its process goes on, and gets nothing until it is resumed or restarted. */
export function allocDrain(args: AllocArgs & { readonly waits: boolean }, voices: Voices): Promise<number> {
  const name = parseAllocId(args.name);
  return withMembers(args, voices, async (session) => {
    if (args.isDryRun) {
      const { sectionCount } = found(await askArbiter(session.finder), name);
      return printDryRun(voices, args, {
        command: 'alloc drain',
        change: `this hands the ${sectionCount} sections of ${name} to others, with their exact counters`,
      });
    }
    await mark(session, { name, isOver: false, reason: reasonFor(`drain ${name}`, args.reason) });
    if (args.waits) await session.untilSeen(`the drain of ${name}`, async () => notYetEmpty(await askArbiter(session.finder), name));
    return printAlloc(session, voices, { args, kind: 'AllocDrained', name });
  });
}

/** `seqctl alloc resume NAME`: it may have sections again. */
export function allocResume(args: AllocArgs, voices: Voices): Promise<number> {
  const name = parseAllocId(args.name);
  return withMembers(args, voices, async (session) => {
    if (args.isDryRun) {
      const { state } = found(await askArbiter(session.finder), name);
      const change = state === 'draining' ? `${name} gets its share of sections again` : `nothing changes: ${name} is ${state}`;
      return printDryRun(voices, args, { command: 'alloc resume', change });
    }
    await mark(session, { name, isOver: true, reason: reasonFor(`resume ${name}`, args.reason) });
    return printAlloc(session, voices, { args, kind: 'AllocResumed', name });
  });
}

/** `seqctl alloc remove NAME`: for one that does not come back. What it still has waits for its lease. */
export function allocRemove(args: AllocArgs & { readonly isConfirmed: boolean }, voices: Voices): Promise<number> {
  const name = parseAllocId(args.name);
  return withMembers(args, voices, async (session) => {
    const { sectionCount, waitLeftMs } = found(await askArbiter(session.finder), name);
    const held =
      sectionCount === 0
        ? 'it has no sections'
        : `nobody serves its ${sectionCount} sections until its lease is over (in ${waitLeftMs}ms), and their counters jump; 'seqctl alloc drain ${name}' spares both`;
    const consequence = `this takes ${name} out of the set until it registers anew: ${held}`;
    if (args.isDryRun) return printDryRun(voices, args, { command: 'alloc remove', change: consequence });
    await confirm({ consequence, word: name, isConfirmed: args.isConfirmed, flag: '--yes' }, voices);
    const request = { allocId: name, reason: reasonFor(`remove ${name}`, args.reason) };
    await session.finder.callLeader((channel, options) => channel.call(Placement.removeAlloc, request, options));
    print(voices.output, args.output, { kind: 'AllocRemoved', body: { name, sections: sectionCount }, table: `${name} is removed\n` });
    return EXIT.ok;
  });
}

/** What keeps a draining AllocSvr from being empty, for people; undefined: nothing. Pure. */
export function notYetEmpty({ allocs, heldBackBy }: Pick<GetArbiterResponse, 'allocs' | 'heldBackBy'>, name: AllocId): string | undefined {
  const alloc = found({ allocs }, name);
  if (alloc.sectionCount === 0) return undefined;
  const word = `${name} still has ${alloc.sectionCount} sections`;
  if (alloc.state !== 'draining') return `${word}, and is ${alloc.state}: it was resumed or restarted in the meantime`;
  if (heldBackBy !== '') return `${word}, and the arbiter is held back: ${heldBackBy}`;
  const isTaker = allocs.some(({ id, state, waitLeftMs }) => id !== name && state === 'joined' && waitLeftMs > 0);
  return isTaker ? word : `${word}, and no other AllocSvr is there to take them`;
}

async function mark({ finder }: MemberSession, { name, isOver, reason }: { name: AllocId; isOver: boolean; reason: string }): Promise<void> {
  const request = { allocId: name, isOver, reason };
  await finder.callLeader((channel, options) => channel.call(Placement.drainAlloc, request, options));
}

async function printAlloc(
  session: MemberSession,
  { output }: Voices,
  what: { readonly args: AllocArgs; readonly kind: string; readonly name: AllocId },
) {
  const line = allocLine(found(await askArbiter(session.finder), what.name));
  print(output, what.args.output, { kind: what.kind, body: { alloc: line }, table: renderTable(ALLOC_COLUMNS, [line], what.args.output) });
  return EXIT.ok;
}

/** Throws INVALID_ARGUMENT with the names there are. */
function found({ allocs }: Pick<GetArbiterResponse, 'allocs'>, name: AllocId) {
  const alloc = allocs.find(({ id }) => id === name);
  if (alloc === undefined) {
    const names = allocs.map(({ id }) => id);
    throw new SeqError('INVALID_ARGUMENT', `no AllocSvr is called ${name}; there are ${names.length === 0 ? 'none' : names.join(', ')}`);
  }
  return alloc;
}
