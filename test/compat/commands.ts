import { EXIT } from '../../src/daemon/exit.ts';
import type { Shape } from '../harness/interfaces/json-shapes.ts';
import { mismatches } from '../harness/interfaces/shape.ts';
import type { Told } from '../harness/releases/seqctl.ts';

/** A command line of seqctl, tried by one version on nodes of the other. */
export interface Step {
  /** `FOLDER`: one for files. `ADMIN`: the admin port of a store. */
  readonly line: string;
  /** Default: 0. */
  readonly codes?: readonly number[];
  /** What it prints as JSON. Absent: nothing on stdout. */
  readonly kind?: string;
  /** It asks no cluster, or one by a flag of its own. */
  readonly isLocal?: true;
}

export const READS: readonly Step[] = [
  { line: 'seq current 42', kind: 'CurrentSequence' },
  { line: 'cluster status', kind: 'ClusterStatus' },
  { line: 'cluster info', kind: 'ClusterInfo' },
  { line: 'cluster version', kind: 'ClusterVersion' },
  { line: 'endpoint health --cluster', kind: 'EndpointHealth' },
  { line: 'endpoint status --cluster', kind: 'EndpointStatus' },
  { line: 'endpoint hash', kind: 'EndpointHash' },
  { line: 'route show', kind: 'RoutingTable' },
  { line: 'route history', kind: 'RouteHistory' },
  { line: 'route explain 42', kind: 'RouteExplanation' },
  { line: 'route explain 99999999999', codes: [2] },
  { line: 'member list', kind: 'MemberList' },
  { line: 'member remove store-3 --dry-run', kind: 'DryRun' },
  { line: 'leader show', kind: 'Leader' },
  { line: 'section list', kind: 'SectionList' },
  { line: 'section show 7', kind: 'Section' },
  { line: 'section show 9999999', codes: [2] },
  { line: 'section rebalance --plan', kind: 'SectionMoves' },
  { line: 'alloc list', kind: 'AllocList' },
  { line: 'arbiter status', kind: 'ArbiterStatus' },
  { line: 'arbiter history', kind: 'ArbiterHistory' },
  { line: 'policy show', kind: 'Policy' },
  { line: 'lease show', kind: 'Lease' },
  { line: 'set list', kind: 'SetMap' },
  { line: 'alarm list', kind: 'AlarmList' },
  { line: 'store check', kind: 'EndpointHash' },
  { line: 'check clock', kind: 'Doctor' },
  { line: 'check network', kind: 'Doctor' },
  ...['status', 'raft', 'routes', 'sections', 'config'].map(
    (page): Step => ({ line: `debug show ${page} --admin ADMIN`, kind: 'DebugPages', isLocal: true }),
  ),
  { line: 'debug loglevel --admin ADMIN', kind: 'LogLevels', isLocal: true },
  { line: 'seq current --key inbox/ada', kind: 'CurrentSequence' },
  { line: 'keys show', kind: 'KeySlots' },
  { line: 'cluster can-stop store-2 --wait', kind: 'CanStop' },
  { line: 'cluster can-stop store-1 store-2', codes: [5], kind: 'CanStop' },
  { line: 'route explain --key inbox/ada', kind: 'KeyRouteExplanation' },
];

/** In this order, on one cluster. */
export const CHANGES: readonly Step[] = [
  { line: 'seq next 42', kind: 'Sequence' },
  { line: 'seq next 42 -n 5', kind: 'Sequence' },
  { line: 'seq tail 42 -n 1', kind: 'CurrentSequence' },
  { line: 'arbiter pause --yes', kind: 'Policy' },
  { line: 'section move 0..11 --to alloc-2 --yes', kind: 'SectionMoves' },
  { line: 'section move 0..5 --to alloc-1', codes: [5] },
  { line: 'section move 0..5 --to alloc-1 --yes --reason test', kind: 'SectionMoves' },
  { line: 'section pin 3..4', kind: 'SectionsPinned' },
  { line: 'section unpin 3..4', kind: 'SectionsPinned' },
  { line: 'arbiter resume', kind: 'Policy' },
  { line: 'section rebalance --yes', kind: 'SectionMoves' },
  { line: 'alloc drain alloc-2', kind: 'AllocDrained' },
  { line: 'alloc resume alloc-2', kind: 'AllocResumed' },
  { line: 'alloc remove alloc-9 --yes', codes: [2] },
  { line: 'policy set --moves 128 --yes', kind: 'Policy' },
  { line: 'lease set --lease 4s --yes', kind: 'Lease' },
  { line: 'lease set --lease 1ms --yes', codes: [2] },
  { line: 'set add west --seeds 127.0.0.1:1', codes: [3] },
  { line: 'member add store-4 127.0.0.1:1 --timeout 2s', codes: [3] },
  { line: 'member promote store-2', codes: [2] },
  { line: 'member remove store-9 --yes', codes: [2] },
  { line: 'leader transfer', kind: 'LeaderTransferred' },
  { line: 'leader step-down', kind: 'LeaderTransferred' },
  { line: 'snapshot save FOLDER/t.snap', kind: 'SnapshotSaved' },
  { line: 'snapshot save FOLDER/t.snap', codes: [5] },
  { line: 'import --from csv --file FOLDER/counters.csv --yes', kind: 'Import' },
  { line: 'alarm disarm', kind: 'AlarmsDisarmed' },
  { line: 'bench --duration 200ms --warm-up 0s --callers 4 --uids 10 --yes', kind: 'Bench' },
  { line: 'debug loglevel debug --for 10m --admin ADMIN', kind: 'LogLevels', isLocal: true },
  { line: 'debug profile --for 100ms --out FOLDER/a.cpuprofile --admin ADMIN', kind: 'DebugRecord', isLocal: true },
  { line: 'debug bundle --out FOLDER/debug.tar.gz', kind: 'DebugBundle' },
  { line: 'seq next --key inbox/ada -n 5', kind: 'Sequence' },
  { line: 'keys enable --yes', kind: 'KeySlots' },
  { line: 'lease set --write-timeout 20s --yes', kind: 'Lease' },
  { line: 'cluster level hold --reason test', kind: 'ClusterLevel' },
  { line: 'cluster level release', kind: 'ClusterLevel' },
  { line: 'seq next-many 42 43', kind: 'SequenceBatch' },
  { line: 'seq advance --key large --to 1000000000000', kind: 'AdvancedSequence' },
  { line: 'seq reserve --key inbox/bob --id a', kind: 'Reservation' },
  { line: 'seq settle --key inbox/bob --id a', kind: 'Settlement' },
  { line: 'lease set --write-timeout 15s --allow-lower --yes', kind: 'Lease' },
];

/** Fields that say something else a moment later: of these only the type is compared. */
const OF_THE_MOMENT = new Set([
  'tookMs',
  'uptimeMs',
  'leaseLeftMs',
  'heardMsAgo',
  'waitLeftMs',
  'callsPerSecond',
  'dataBytes',
  'diskFreeBytes',
]);
/** What these say is about this very moment, or also about the one who asks, such as its version. */
const PASSING_KINDS = new Set(['ClusterVersion', 'DebugPages', 'Doctor']);

export interface Answers {
  /** What the nodes' own seqctl was told; absent: it cannot be asked the same again. */
  readonly own?: Told;
  readonly foreign: Told;
  /** Of the released program, by kind. */
  readonly shapes: Readonly<Record<string, Shape>>;
}

/**
 * What is wrong with the answer to the other version: its exit code, its kind, a field that the released program
 * documents, or a value.
 */
export function differences({ line, codes = [0], kind }: Step, { own, foreign, shapes }: Answers): readonly string[] {
  const { code, out, talk } = foreign;
  if (!codes.includes(code)) return [`${line}: exit code ${code}, not ${codes.join(' or ')}: ${talk}`];
  if (own !== undefined && own.code !== code) return [`${line}: exit code ${code}, and ${own.code} for its own seqctl`];
  const isOutage = code === EXIT.unreachable && out.includes('"kind": "Outage"');
  if (kind === undefined) return isOutage || out === '' ? [] : [`${line}: prints ${out}`];
  const { apiVersion, kind: printed, ...body } = JSON.parse(out) as Record<string, unknown>;
  if (apiVersion !== 'seqsvr/v1' || printed !== kind)
    return [`${line}: prints a ${String(apiVersion)} ${String(printed)}`];
  // A field may join a kind.
  const wrong = mismatches(body, shapes[kind] ?? 'nothing').filter(
    (problem) => !problem.endsWith('is not in the shape'),
  );
  const other =
    own === undefined || PASSING_KINDS.has(kind) ? [] : valueDifferences(JSON.parse(own.out), JSON.parse(out), '$');
  return [...wrong, ...other].map((problem) => `${line}: ${problem}`);
}

function valueDifferences(own: unknown, foreign: unknown, place: string): readonly string[] {
  if (typeof own !== 'object' || own === null || typeof foreign !== 'object' || foreign === null)
    return own === foreign
      ? []
      : [`${place} is ${JSON.stringify(foreign)}, and ${JSON.stringify(own)} for its own seqctl`];
  const others = foreign as Readonly<Record<string, unknown>>;
  return Object.entries(own)
    .filter(([key]) => Object.hasOwn(others, key) && !OF_THE_MOMENT.has(key))
    .flatMap(([key, value]) => valueDifferences(value, others[key], `${place}.${key}`));
}
