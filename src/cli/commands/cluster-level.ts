import { isoTime } from '../../base/clock.js';
import { formatDuration } from '../../base/duration.js';
import { SeqError } from '../../base/errors.js';
import { EXIT } from '../../daemon/exit.js';
import { NEWEST_LEVEL } from '../../model/cluster-level.js';
import { AdminServiceService as Admin, type GetStatusResponse } from '../../rpc/gen/seqsvr/v1/admin.js';
import type { ConnectionArgs } from '../connection.js';
import type { Inspection } from '../inspect.js';
import { type Column, print, renderTable } from '../output.js';
import { reasonFor, withMembers } from '../session.js';
import { confirm, printDryRun, type Voices } from '../terminal.js';
import { inspect, type LevelAction } from './cluster.js';

/** What `seqctl cluster level` shows. */
export interface LevelView {
  /** The level that the cluster is at. */
  readonly level: number;
  /** The newest level that every node which answered knows. */
  readonly reachable: number;
  /** Undefined: it may rise. */
  readonly hold: { readonly reason: string; readonly since: string } | undefined;
  /** Undefined: it does not rise by itself now. */
  readonly risesInMs: number | undefined;
  readonly nodes: readonly LevelNode[];
  /** Addresses of nodes that did not answer. */
  readonly silent: readonly string[];
}

interface LevelNode {
  readonly name: string;
  readonly role: string;
  readonly version: string;
  /** The newest level that its program knows. */
  readonly knownLevel: number;
}

const COLUMNS: readonly Column<LevelNode>[] = [
  { title: 'NAME', cell: ({ name }) => name },
  { title: 'ROLE', cell: ({ role }) => role },
  { title: 'VERSION', cell: ({ version }) => version },
  { title: 'KNOWS LEVEL', cell: ({ knownLevel }) => String(knownLevel) },
];

/** `seqctl cluster level [raise|hold|release]`. Throws INVALID_ARGUMENT, with who is behind, when the level cannot rise. */
export async function clusterLevel(
  args: ConnectionArgs & {
    readonly action: LevelAction | undefined;
    readonly reason: string;
    readonly isDryRun: boolean;
    readonly isConfirmed: boolean;
  },
  voices: Voices,
): Promise<number> {
  const before = levelOf(await inspect(args));
  if (args.action !== undefined && args.isDryRun) {
    return printDryRun(voices, args, { command: `cluster level ${args.action}`, change: changeOf(before, args.action) });
  }
  if (args.action === 'raise') await raise(args, before, voices);
  if (args.action === 'hold' || args.action === 'release') await hold(args, args.action, voices);
  const view = args.action === undefined ? before : levelOf(await inspect(args));
  print(voices.output, args.output, {
    kind: 'ClusterLevel',
    body: view,
    table: `${levelText(view)}\n${renderTable(COLUMNS, view.nodes, args.output)}`,
  });
  return EXIT.ok;
}

/** Pure. Of what the stores say, the leader's word counts, and then that of the one that has applied most. */
export function levelOf({ answers }: Pick<Inspection, 'answers'>): LevelView {
  const statuses = answers.flatMap(({ status }) => (status === undefined ? [] : [status]));
  const stores = statuses.flatMap(({ role }) => (role?.$case === 'store' ? [role.value] : []));
  const leader = stores.find(({ raftRole }) => raftRole === 'leader');
  const best = leader ?? [...stores].sort((one, other) => Number(other.appliedIndex - one.appliedIndex))[0];
  const held = stores.find(({ levelHold }) => levelHold !== undefined)?.levelHold;
  return {
    level: best?.level ?? 0,
    reachable: Math.min(NEWEST_LEVEL, ...statuses.map(({ knownLevel = 0 }) => knownLevel)),
    hold: held && { reason: held.reason, since: isoTime(Number(held.sinceUnixMs)) },
    risesInMs: leader?.levelRisesInMs === undefined ? undefined : Number(leader.levelRisesInMs),
    nodes: statuses.map(nodeOf).sort((one, other) => other.role.localeCompare(one.role, 'en') || one.name.localeCompare(other.name, 'en')),
    silent: answers.flatMap(({ status, address }) => (status === undefined ? [address] : [])),
  };
}

function nodeOf({ name, role, version, knownLevel = 0 }: GetStatusResponse): LevelNode {
  return { name, role: role?.$case ?? '', version, knownLevel };
}

/** Pure. What the level is, and what keeps it there. */
export function levelText(view: LevelView): string {
  const { level, hold, risesInMs, silent } = view;
  const behind = behindIn(view);
  const lines = [`the cluster is at level ${level}${level >= NEWEST_LEVEL ? ', the newest that this program knows' : ''}`];
  if (hold !== undefined) lines.push(`it is held since ${hold.since}: ${hold.reason}; 'seqctl cluster level release' ends that`);
  if (level < NEWEST_LEVEL) {
    if (behind.length > 0)
      lines.push(`it stays there while an older program runs on ${behind.join(', ')}; a restart with that program is the way back`);
    else if (hold === undefined)
      lines.push(`it rises by itself${risesInMs === undefined ? '' : ` in ${formatDuration(risesInMs)}`}, or with 'seqctl cluster level raise'`);
  }
  if (silent.length > 0) lines.push(`no word from ${silent.join(', ')}`);
  return lines.map((line) => `${line}\n`).join('');
}

function behindIn({ nodes }: LevelView): string[] {
  return nodes.filter(({ knownLevel }) => knownLevel < NEWEST_LEVEL).map(({ name, version }) => `${name} (${version})`);
}

function changeOf(view: LevelView, action: LevelAction): string {
  if (action === 'hold') return 'the level stays where it is until it is released';
  if (action === 'release') return view.hold === undefined ? 'nothing changes: it is not held' : 'the level may rise again';
  const behind = behindIn(view);
  if (view.level >= NEWEST_LEVEL) return `nothing changes: the cluster is at level ${view.level} already`;
  if (behind.length > 0) throw new SeqError('INVALID_ARGUMENT', `the level stays at ${view.level}: an older program runs on ${behind.join(', ')}`);
  return `the level rises from ${view.level} to ${NEWEST_LEVEL}, and there is no way back to an older program`;
}

async function raise(
  args: ConnectionArgs & { readonly reason: string; readonly isConfirmed: boolean },
  before: LevelView,
  voices: Voices,
): Promise<void> {
  if (before.level >= NEWEST_LEVEL) return;
  // Refused before anybody is asked to mean it.
  changeOf(before, 'raise');
  const consequence = 'once the level has risen no older program can join the cluster or open its data';
  await confirm({ consequence, word: 'raise', isConfirmed: args.isConfirmed, flag: '--yes' }, voices);
  await withMembers(args, voices, ({ finder }) => {
    const request = { reason: reasonFor('raise the level', args.reason) };
    return finder.callLeader((channel, options) => channel.call(Admin.raiseLevel, request, options));
  });
}

/** Every store that knows levels is told, for the leader may be an older program, which does not. */
async function hold(args: ConnectionArgs & { readonly reason: string }, action: 'hold' | 'release', voices: Voices): Promise<void> {
  const request = { isOver: action === 'release', reason: reasonFor(`${action} the level`, args.reason) };
  await withMembers(args, voices, async ({ finder }) => {
    const stores = (await finder.search()).filter(({ status }) => (status.knownLevel ?? 0) > 0);
    if (stores.length === 0) throw new SeqError('UNAVAILABLE', 'no store that answers knows levels: upgrade one first', { definite: true });
    for (const { address } of stores) await finder.callAt(address, (channel, options) => channel.call(Admin.holdLevel, request, options));
  });
}
