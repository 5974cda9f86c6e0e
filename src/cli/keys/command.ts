import { SeqError, show } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { reasonFor } from '../../model/audit-reason.ts';
import { DEFAULT_KEY_SLOT_COUNT, KEY_BUMP_MAX, KEY_SLOTS_MAX } from '../../model/keys.ts';
import { keySetOf } from '../../model/sets.ts';
import { type KeySections, PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.ts';
import { defineCommand, defineNoun } from '../command.ts';
import {
  CONNECTION_OPTIONS,
  type ConnectionArgs,
  DRY_RUN,
  parseConnection,
  REASON,
  YES,
} from '../connect/connection.ts';
import { print } from '../print/output.ts';
import { type TableColumn, renderTable } from '../print/table.ts';
import { fetchSections, fetchSetMap, withSession } from '../connect/session.ts';
import type { StoreFinder } from '../../admin/store-finder.ts';
import { confirm, printDryRun, type Streams } from '../print/terminal.ts';
import { WATCH_OPTIONS, watching } from '../connect/watch.ts';

/** `seqctl keys ...` */
export const keysCommand = defineNoun({
  options: CONNECTION_OPTIONS,
  examples: { '$0 keys show': 'Show whether the cluster serves keys' },
  lookAt: 'keys show',
  seeAlso: ['seq next', 'route explain', 'cluster level'],
  commands: [
    defineCommand({
      usage: 'show',
      summary: 'Show the key slots and the AllocSvrs that serve them',
      options: WATCH_OPTIONS,
      examples: { '$0 keys show -o json': 'Print the key slots as JSON' },
      run: (args, streams) => watching(args, streams, keysShow),
    }),
    defineCommand({
      usage: 'enable',
      summary: 'Create the key slots of a cluster that has none; their number never changes',
      options: {
        slots: {
          type: 'string',
          describe: `Number of counters that keys are hashed to (default: ${DEFAULT_KEY_SLOT_COUNT})`,
          requiresArg: true,
        },
        bump: {
          type: 'string',
          describe: 'Start every key above this number; required after a restore or a forced recovery',
          requiresArg: true,
        },
        yes: YES,
        'dry-run': DRY_RUN,
        reason: REASON,
      },
      examples: {
        '$0 keys enable': 'Enable keys after an upgrade, once the cluster level has risen',
        '$0 keys enable --bump 1000000000': 'Enable keys after restoring a snapshot that has none',
      },
      isChange: true,
      run(args, streams) {
        const how = { isDryRun: args['dry-run'], isConfirmed: args.yes, reason: args.reason };
        return keysEnable({ ...parseConnection(args), ...parseEnableFlags(args), ...how }, streams);
      },
    }),
  ],
});

/** The result of both commands. It never includes the secret of the hash. */
export interface KeysReport {
  /** 'elsewhere' if the keys belong to another set. */
  readonly state: 'enabled' | 'disabled' | 'elsewhere';
  /** The name of the set that the keys belong to. Empty without a set map. */
  readonly set: string;
  /** The sizes are 0 if this set has no slots. */
  readonly slotCount: number;
  readonly slotsPerSection: number;
  readonly sectionCount: number;
  /** No key has had a higher number in this set. */
  readonly maxSeq: bigint;
  readonly owners: readonly OwnerRow[];
}

interface OwnerRow {
  /** Empty for unassigned sections. */
  readonly alloc: string;
  readonly sections: number;
}

const OWNER_COLUMNS: readonly TableColumn<OwnerRow>[] = [
  { title: 'ALLOC', cell: ({ alloc }) => alloc },
  { title: 'SECTIONS', cell: ({ sections }) => String(sections) },
];

interface EnableArgs extends ConnectionArgs {
  /** 0 for the default. */
  readonly slotCount: number;
  readonly bump: bigint;
  readonly isDryRun: boolean;
  readonly isConfirmed: boolean;
  readonly reason: string;
}

function keysShow(args: ConnectionArgs, streams: Streams): Promise<number> {
  return withSession(args, async (session) =>
    printReport(streams, args, await fetchReport(session.finder, await session.clusterId())),
  );
}

/** Repeating the command succeeds, unless its flags ask for a change. */
function keysEnable(args: EnableArgs, streams: Streams): Promise<number> {
  const { slotCount, bump } = args;
  const slots = `${slotCount === 0 ? DEFAULT_KEY_SLOT_COUNT : slotCount} key slots, starting at ${bump + 1n}`;
  const request = { slotCount, bump, reason: reasonFor(slots, args.reason) };
  return withSession(args, async (session) => {
    const { finder } = session;
    const send = (isDryRun: boolean) =>
      finder.callLeader((channel, options) => channel.call(Placement.enableKeys, { ...request, isDryRun }, options));
    const { isNew } = await send(true);
    const change = isNew
      ? `the cluster gets ${slots}; their number can never change`
      : 'nothing changes: keys are already enabled';
    if (args.isDryRun) return printDryRun(streams, args, { command: 'keys enable', change });
    if (isNew) {
      await confirm({ consequence: change, word: 'keys', isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
      await send(false);
    } else streams.output.talk(change);
    return printReport(streams, args, await fetchReport(finder, await session.clusterId()));
  });
}

/** Throws INVALID_ARGUMENT if a flag is out of range. An omitted flag becomes 0. */
export function parseEnableFlags(flags: {
  readonly slots?: string | undefined;
  readonly bump?: string | undefined;
}): Pick<EnableArgs, 'slotCount' | 'bump'> {
  return {
    slotCount: Number(parsePositive('--slots', flags.slots, BigInt(KEY_SLOTS_MAX))),
    bump: parsePositive('--bump', flags.bump, KEY_BUMP_MAX),
  };
}

function parsePositive(flag: string, text: string | undefined, limit: bigint): bigint {
  if (text === undefined) return 0n;
  const value = /^\d{1,19}$/.test(text) ? BigInt(text) : 0n;
  if (value < 1n || value > limit)
    throw new SeqError('INVALID_ARGUMENT', `${flag} must be a whole number in [1, ${limit}], got ${show(text)}`);
  return value;
}

async function fetchReport(finder: StoreFinder, clusterId: string): Promise<KeysReport> {
  const keySet = keySetOf(await fetchSetMap(finder));
  const { keys } = await fetchSections(finder);
  return reportOf(keys, { set: keySet?.name ?? '', isHome: keySet === undefined || keySet.clusterId === clusterId });
}

export function reportOf(
  keys: KeySections | undefined,
  { set, isHome }: { readonly set: string; readonly isHome: boolean },
): KeysReport {
  const { sections = [], slotCount = 0, slotsPerSection = 0, isRetired = false } = keys ?? {};
  const counts = new Map<string, number>();
  for (const { allocId, sectionCount } of sections) counts.set(allocId, (counts.get(allocId) ?? 0) + sectionCount);
  const ownState = keys === undefined ? 'disabled' : 'enabled';
  return {
    state: isHome && !isRetired ? ownState : 'elsewhere',
    set,
    slotCount,
    slotsPerSection,
    sectionCount: sections.reduce((sum, { sectionCount }) => sum + sectionCount, 0),
    maxSeq: sections.reduce((most, { maxSeq }) => (maxSeq > most ? maxSeq : most), 0n),
    owners: [...counts]
      .map(([alloc, count]) => ({ alloc, sections: count }))
      .sort((one, other) => (one.alloc < other.alloc ? -1 : 1)),
  };
}

function printReport({ output }: Streams, args: ConnectionArgs, report: KeysReport): number {
  print(output, args.output, { kind: 'KeySlots', body: report, table: reportText(report) });
  return EXIT.ok;
}

export function reportText({
  state,
  set,
  slotCount,
  slotsPerSection,
  sectionCount,
  maxSeq,
  owners,
}: KeysReport): string {
  if (state === 'disabled') return "this cluster has no key slots: 'seqctl keys enable' creates them\n";
  if (state === 'elsewhere')
    return (
      'this set serves no keys: ' +
      `${set === '' ? "run 'seqctl set add' again to complete it" : `they belong to the home set ${set}`}\n`
    );
  return (
    `${slotCount} key slots in ${sectionCount} sections of ${slotsPerSection}; ` +
    `no key is above ${maxSeq}\n\n${renderTable(OWNER_COLUMNS, owners)}`
  );
}
