import { dirname, resolve } from 'node:path';
import { assert } from '../../base/assert.ts';
import { systemClock } from '../../base/clock.ts';
import { formatAge } from '../../base/duration.ts';
import { SeqError, show } from '../../base/errors.ts';
import { systemRandom } from '../../base/random.ts';
import { loadNewConfig, type StoreConfig } from '../../config/config.ts';
import { EXIT, RefusedError } from '../../daemon/exit.ts';
import { isSameGeometry, showGeometry } from '../../model/geometry.ts';
import { parseName, toUid } from '../../model/ids.ts';
import { servedKeySlotsOf } from '../../model/keys.ts';
import { keySetOf, setOf } from '../../model/sets.ts';
import { countsOf, readSnapshotFile, stateOf } from '../../store/snapshot/file.ts';
import type { SnapshotHeader } from '../../store/snapshot/metadata.ts';
import { BUMP_MAX } from '../../model/jump.ts';
import { type BumpEstimate, restoreRateOf, safeBump, trafficOf } from '../../store/snapshot/restart-state.ts';
import { wasRemoved } from '../../store/state/lift.ts';
import { restoreStores } from '../../store/snapshot/restore.ts';
import { historyOf, otherHistoryWarnings, readBackups } from '../../store/snapshot/retention.ts';
import type { Cluster, StoreState } from '../../store/state/state.ts';
import { joinOrWarn } from '../config/join.ts';
import type { BundleSource } from '../host/bundle.ts';
import { type LiveNode, liveNodes, parseIgnoredNodes, requireStopped } from '../connect/live-nodes.ts';
import { type Format, print } from '../print/output.ts';
import { localShell } from '../print/shell.ts';
import { confirm, type Streams } from '../print/terminal.ts';
import { hostsTarget } from './hosts-target.ts';
import { nodeTarget } from './node-target.ts';
import { inspectReplaced, inspectSaved, UNCHECKED_RISK } from './replaced-data.ts';
import type { ReplacedCluster, RestoreTarget } from './target.ts';

const INT32_END = 2n ** 31n;

/** What the bump was compared with. */
interface Comparison {
  readonly replaced: readonly ReplacedCluster[];
  /** What damaged data needs. */
  readonly leastBump: bigint;
  readonly reports: readonly string[];
}

const REHEARSED: Comparison = {
  replaced: [],
  leastBump: 0n,
  reports: ['a rehearsal does not compare its jump with any old data'],
};

export interface RestoreArgs {
  readonly file: string;
  readonly to:
    | { readonly type: 'node'; readonly data: string }
    | ({ readonly type: 'hosts'; readonly hosts: string } & BundleSource)
    | { readonly type: 'config'; readonly config: string; readonly dataDir: string };
  /** `auto`, or the amount to add to every maxSeq. The restore is refused if it is `undefined`. */
  readonly bump: string | undefined;
  /** Skips the prompt. It must be the cluster id of the config, or without one, that of the snapshot. */
  readonly confirm: string | undefined;
  /** True for a practice restore, during which the old cluster keeps running. */
  readonly isRehearsal: boolean;
  /** The value of --ignore-nodes. */
  readonly ignoredNodes?: string | undefined;
  /** True if the operator has chosen this file among the histories of its folder. */
  readonly ignoresOtherHistories?: boolean;
  /** The name of the home set, if the restored set is another set of its map. */
  readonly memberOf: string | undefined;
  readonly output: Format;
}

/**
 * `seqctl snapshot restore FILE` creates the data directories of a new cluster, offline. Throws RefusedError if the
 * bump or the confirmation is missing, or if a node of the old cluster still responds. Other errors report invalid
 * arguments or a corrupt snapshot.
 */
export async function snapshotRestore(args: RestoreArgs, voices: Streams): Promise<number> {
  if (args.bump === undefined) {
    throw new RefusedError(
      'nothing was done: numbers that were allocated since the snapshot would be repeated; ' +
        'use --bump auto to make every counter jump above them, or --bump N to choose the size of the jump',
    );
  }
  const given = args.bump === 'auto' ? undefined : parseBump(args.bump);
  const ignored = parseIgnoredNodes(args.ignoredNodes);
  const file = resolve(args.file);
  const snapshot = await readSnapshotFile(file);
  const { header } = snapshot;
  const replica = stateOf(snapshot, file);
  const target = await targetOf(args, replica.state, voices);
  const { clusterId, members, successorId } = target;
  if (args.memberOf !== undefined) checkMember(replica.state, parseName(args.memberOf, '--member-of'));
  const estimate = estimateBump(header, replica.state);
  const asked = given ?? requireEstimate(estimate).bump;
  if (asked > BUMP_MAX)
    throw new RefusedError(
      `nothing was done: the jump would be ${asked}, but the maximum is ${BUMP_MAX}; give --bump N`,
    );
  const otherHistories = await folderWarnings(file, replica.state);
  if (otherHistories.length > 0 && !args.isRehearsal && args.ignoresOtherHistories !== true)
    throw new RefusedError(
      `nothing was done: ${otherHistories.join('; ')}. If this snapshot is the right one, add --ignore-other-histories`,
    );
  for (const warning of [...otherHistories, ...(target.warnings ?? [])]) voices.output.talk(`warning: ${warning}`);
  if (!args.isRehearsal) {
    const refusal = (nodes: string): string =>
      `the old cluster is still running (${nodes}); ` +
      'if this is the right snapshot, stop it permanently, or pass --rehearsal for a practice restore';
    requireStopped(await oldNodes(replica.state, target), { ignored, refusal, output: voices.output });
  }
  if (successorId !== undefined) {
    const risk =
      `cluster ${successorId} was restored after this snapshot was taken; use a snapshot of that cluster, ` +
      'or a --bump N above the jump of that restore plus all numbers that it allocated, ' +
      'and then restart the clients';
    if (given === undefined) throw new RefusedError(`nothing was done: ${risk}`);
    voices.output.talk(`warning: ${risk}`);
  }
  const { replaced, leastBump, reports } = args.isRehearsal ? REHEARSED : await findReplaced(target, replica.state);
  const mismatch = replaced[0] && checkRelated(replaced[0], { bump: asked, isAuto: given === undefined });
  const bump = sufficientBump(leastBump > asked ? leastBump : asked, replaced, replica.state);
  if (bump > asked)
    voices.output.talk(`the jump is increased from ${asked} to ${bump}, to continue above the data that is replaced`);
  else voices.output.talk(explainBump(estimate, bump));
  if (mismatch !== undefined) voices.output.talk(`warning: ${mismatch}`);
  if (passesInt32(replica.state, { from: 0n, to: bump }))
    voices.output.talk('warning: this jump takes counters past 2^31, which a 32-bit column cannot store');
  const importedPercent = given === undefined ? estimate?.importedPercent : undefined;
  const { size } = replica.state.imports;
  if (importedPercent !== undefined && size > 0)
    voices.output.talk(
      `imports do not count as traffic; the sections that they advanced (${size}) also jump by ` +
        `${importedPercent}% of that advance`,
    );
  for (const report of reports) voices.output.talk(report);
  // Without a config the new id is random, so a script could not know it.
  const [source, word] = args.to.type === 'config' ? [args.to.config, clusterId] : [args.file, header.clusterId];
  const isConfirmed = args.confirm === word;
  if (args.confirm !== undefined && !isConfirmed)
    throw new RefusedError(
      `nothing was done: --confirm is ${show(args.confirm)}, the cluster of ${source} is '${word}'`,
    );
  const consequence = warningOf({ header, clusterId, bump, isRehearsal: args.isRehearsal });
  await confirm({ consequence, word, isConfirmed, flag: `--confirm ${word}` }, voices);
  const report = await target.write({
    replica,
    at: header,
    clusterId,
    members,
    bump,
    importedPercent,
    replacedGeneration: Math.max(0, ...replaced.map(({ generation = 0 }) => generation)),
    isRehearsal: args.isRehearsal,
    isMember: args.memberOf !== undefined,
    wallMs: systemClock.wallMs(),
    random: systemRandom,
  });
  const table = `${Object.entries({ ...report, dataDirs: report.dataDirs.join(', ') })
    .map(([name, value]) => `${name}: ${String(value)}`)
    .join('\n')}\n`;
  const [oldGeneration, newGeneration] = [BigInt(report.oldGeneration), BigInt(report.newGeneration)];
  print(voices.output, args.output, {
    kind: 'SnapshotRestored',
    body: { ...report, oldGeneration, newGeneration, arithmetic: estimate },
    table,
  });
  for (const line of [...target.nextSteps, ...noticesOf(replica.state, args)]) voices.output.talk(line);
  return EXIT.ok;
}

async function targetOf({ to, isRehearsal }: RestoreArgs, state: StoreState, voices: Streams): Promise<RestoreTarget> {
  assert(state.cluster !== undefined, 'a snapshot that was checked has a cluster');
  if (to.type === 'node') return nodeTarget(to.data, state, state.cluster);
  if (to.type === 'hosts') return hostsTarget({ ...to, isRehearsal }, state, state.cluster);
  const config = loadRestoreConfig(to.config, voices);
  checkCluster(config, state.cluster);
  const write: RestoreTarget['write'] = async (options) => {
    const report = await restoreStores({ ...options, folder: resolve(to.dataDir) });
    // A bootstrap needs every member, so one joining config protects the whole cluster.
    if (!options.isRehearsal) await joinOrWarn({ name: config.name, file: to.config }, voices.output);
    return report;
  };
  const nextSteps = [
    'move each folder to the dataDir of its store, then start all stores, and any AllocSvrs that run separately',
  ];
  if (config.members.length === 1 && config.name === 'store-1')
    nextSteps.push(`for a 'serve' node, move nothing and run: seqsvr serve --data ${localShell.word(to.dataDir)}`);
  return {
    clusterId: config.cluster,
    members: config.members,
    tls: config.tls,
    oldDataDirs: [config.dataDir],
    write,
    nextSteps,
  };
}

/** Only the first may be unrelated to the snapshot. Older data of another cluster was already given up. */
async function findReplaced(target: RestoreTarget, state: StoreState): Promise<Comparison> {
  const { oldDataDirs, laterCheck, savedCounters } = target;
  await target.requireUnused?.();
  const [current, ...older] = await Promise.all(oldDataDirs.map((path) => inspectReplaced(path, state)));
  const used = [current, ...older.filter((one) => one?.cluster?.isRelated !== false)].filter(
    (one) => one !== undefined,
  );
  const none = `the jump was compared with no old data, because no store is here, so ${UNCHECKED_RISK}`;
  const reports = used.length > 0 ? used.map(({ report }) => report) : [laterCheck ? none : `warning: ${none}`];
  // Intact data covers the saved counters.
  const isUnchecked = current?.cluster === undefined && target.replaced !== undefined && savedCounters !== undefined;
  const saved = isUnchecked ? await inspectSaved(savedCounters, target.replaced, state) : undefined;
  return {
    replaced: [
      current?.cluster ?? target.replaced,
      ...older.map((one) => one?.cluster).filter((one) => one?.isRelated),
    ].filter((one) => one !== undefined),
    leastBump: used.reduce((most, { leastBump = 0n }) => (leastBump > most ? leastBump : most), saved?.leastBump ?? 0n),
    reports: [...reports, saved?.report, laterCheck].filter((line) => line !== undefined),
  };
}

/** Returns a warning, if any. Throws RefusedError if an estimate for another cluster would repeat numbers. */
function checkRelated(
  { clusterId, isRelated, neededBump = 0n }: ReplacedCluster,
  { bump, isAuto }: { readonly bump: bigint; readonly isAuto: boolean },
): string | undefined {
  if (isRelated) return undefined;
  const unrelated = `the snapshot is unrelated to cluster ${clusterId}, which it replaces: is it the right file?`;
  if (neededBump <= bump || !isAuto) return unrelated;
  const repeats = `numbers would repeat unless you pass a --bump of at least ${neededBump}`;
  throw new RefusedError(`nothing was done: ${unrelated} That cluster's ${repeats}`);
}

/** Increases a bump until no replaced number repeats. Throws RefusedError if the operator must decide that. */
function sufficientBump(asked: bigint, replaced: readonly ReplacedCluster[], state: StoreState): bigint {
  const bump = replaced.reduce((most, { neededBump = 0n }) => (neededBump > most ? neededBump : most), asked);
  const needs = `nothing was done: the data that is replaced needs a jump of ${bump}`;
  if (bump > BUMP_MAX)
    throw new RefusedError(`${needs}, but the maximum is ${BUMP_MAX}; move it elsewhere, restore, and import again`);
  if (passesInt32(state, { from: asked, to: bump }))
    throw new RefusedError(`${needs}, which takes counters past 2^31; if your columns allow that, pass --bump ${bump}`);
  return bump;
}

/** Whether a ceiling stays below 2^31 with the bump `from`, but not with `to`. */
function passesInt32({ sections }: StoreState, { from, to }: { readonly from: bigint; readonly to: bigint }): boolean {
  const passes = (ceiling: bigint): boolean => ceiling + from < INT32_END && ceiling + to >= INT32_END;
  return sections.some(({ maxSeq, ceilings }) => passes(maxSeq) || ceilings?.some(({ ceiling }) => passes(ceiling)));
}

/** What the snapshot cannot know, and the operator must check. `state` is the restored state. */
function noticesOf({ cluster }: StoreState, { isRehearsal, memberOf, to }: RestoreArgs): string[] {
  assert(cluster !== undefined, 'a restored state has a cluster');
  const own = setOf(cluster.sets, toUid(cluster.geometry.firstUid));
  const notices: string[] = [];
  if (cluster.keySlots === undefined && memberOf === undefined && (own === undefined || own.name === cluster.sets.home))
    notices.push(
      'the snapshot has no key slots; ' +
        "to use keys, run 'seqctl keys enable --bump N' with N above every number that a key may have had",
    );
  if (isRehearsal)
    return [...notices, 'a rehearsal has no set map: it serves only its own counters and never calls another set'];
  notices.push(
    'if you have restored since this snapshot, ' +
      'numbers repeat unless this jump exceeds the jump of that restore plus the numbers allocated since',
    'no snapshot covers a later import: ' +
      'if you imported counters after this one, import them again before the writers start',
  );
  if (own !== undefined || memberOf !== undefined)
    return [
      ...notices,
      'once the set runs, link it again: ' +
        `'seqctl set add ${own?.name ?? 'NAME'} --seeds NEW-SEEDS --endpoints ANOTHER-SET'`,
    ];
  if (to.type === 'node') return notices;
  const risk = servedKeySlotsOf(cluster)
    ? ', and unless it is their home set, restore it with --member-of instead, or it will repeat the numbers of keys'
    : '';
  return [
    ...notices,
    `only if you have linked several sets: the snapshot lacks their map, so run 'seqctl set add' again${risk}`,
  ];
}

/** Retiring key slots is permanent, so this throws INVALID_ARGUMENT if the snapshot's map contradicts --member-of. */
function checkMember({ cluster }: StoreState, memberOf: string): void {
  const home = cluster && keySetOf(cluster.sets);
  if (home === undefined) return;
  if (home.firstUid === cluster?.geometry.firstUid)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `the snapshot is of the home set ${home.name}, which keeps the keys: leave out --member-of`,
    );
  if (home.name !== memberOf)
    throw new SeqError('INVALID_ARGUMENT', `--member-of must name the home set ${home.name}, got ${show(memberOf)}`);
}

function parseBump(text: string): bigint {
  const bump = /^\d{1,19}$/.test(text) ? BigInt(text) : 0n;
  if (bump < 1n || bump > BUMP_MAX)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `--bump must be auto, or a whole number in [1, ${BUMP_MAX}], got ${show(text)}`,
    );
  return bump;
}

function loadRestoreConfig(file: string, { output }: Streams): StoreConfig {
  const config = loadNewConfig(file, (line) => output.talk(line));
  if (config.role !== 'store')
    throw new SeqError('INVALID_ARGUMENT', `${file} is not the config of a store: only stores have data to restore`);
  const { name, members, advertise, peerAdvertise } = config;
  const own = members.find((member) => member.name === name);
  if (own?.address !== advertise || own.peerAddress !== peerAdvertise || ![1, 3, 5].includes(members.length))
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${file}: members must list all 1, 3 or 5 stores of the restored cluster, including ${name} ` +
        `at ${advertise} and ${peerAdvertise}, got ${members.map((one) => `${one.name} at ${one.address}`).join(', ')}`,
    );
  return config;
}

function checkCluster(config: StoreConfig, { clusterId, geometry }: Cluster): void {
  if (config.cluster === clusterId) {
    throw new RefusedError(
      `nothing was done: the config has the cluster id of the snapshot, ${clusterId}; ` +
        'a restored cluster must have a new id, so that no node of the old cluster can join it',
    );
  }
  if (!isSameGeometry(geometry, config.geometry))
    throw new SeqError(
      'INVALID_ARGUMENT',
      `the snapshot has ${showGeometry(geometry)}, the config ${showGeometry(config.geometry)}: they must be the same`,
    );
}

function estimateBump({ takenAtMs, growth }: SnapshotHeader, state: StoreState): BumpEstimate | undefined {
  const { raiseBy } = countsOf(state);
  const jumpRate = restoreRateOf(state, takenAtMs);
  return safeBump({ raiseBy, ...trafficOf(state), jumpRate, takenAtMs, growth, nowMs: systemClock.wallMs() });
}

function requireEstimate(estimate: BumpEstimate | undefined): BumpEstimate {
  if (estimate !== undefined) return estimate;
  throw new RefusedError(
    'nothing was done: by the clock of this machine the snapshot is dated in the future, ' +
      'so its age is not known; set the clock, or give --bump N',
  );
}

function explainBump(estimate: BumpEstimate | undefined, bump: bigint): string {
  if (estimate === undefined)
    return `jump: ${bump}, as given; by the clock of this machine the snapshot is dated in the future`;
  const { ageMs, observedPerSecond, meanPerSecond, safetyFactor, byRate, least, jumpRate, byAge } = estimate;
  const seen = observedPerSecond === undefined ? 'no peak was recorded' : `${observedPerSecond} observed at most`;
  const lines = [
    `age of the snapshot: ${formatAge(ageMs)}; ` +
      `numbers per second in the busiest section: ${seen}, ${meanPerSecond} on average`,
    `age x rate x ${safetyFactor} = ${byRate}; age x ${jumpRate}, the rate of a jump = ${byAge}`,
    `added to the larger of them: one window of a section = ${least}`,
    `jump: ${bump}${bump === estimate.bump ? '' : `, as given; auto would be ${estimate.bump}`}`,
  ];
  return lines.join('\n');
}

function warningOf(restore: {
  readonly header: SnapshotHeader;
  readonly clusterId: string;
  readonly bump: bigint;
  readonly isRehearsal: boolean;
}): string {
  const { header, clusterId, bump, isRehearsal } = restore;
  if (isRehearsal)
    return (
      `A REHEARSAL: cluster ${clusterId} will allocate numbers ` +
      `that cluster ${header.clusterId} allocates too; do not use them`
    );
  return [
    `RESTORE of cluster ${header.clusterId}, as it was at index ${header.index}, as the new cluster ${clusterId}.`,
    `  Every section jumps by ${bump}: no section of the old cluster may have grown by that much since the snapshot.`,
    '  The estimate excludes imports, advances and restores since the snapshot: add them to the jump (--bump N), ' +
      'unless this restore replaces readable data that has them',
    '  Every store and every AllocSvr of the old cluster must be STOPPED PERMANENTLY: ' +
      'two clusters would allocate the same numbers',
  ].join('\n');
}

/** Finds the running nodes at the snapshot's addresses. Another cluster may use that of a removed AllocSvr. */
function oldNodes({ cluster, members, allocs }: StoreState, { tls, successorId }: RestoreTarget): Promise<LiveNode[]> {
  const addresses = [...members, ...allocs.filter((alloc) => !wasRemoved(alloc))].map(({ address }) => address);
  // With credentials, a running successor would otherwise pass for an unrelated cluster.
  const clusterIds = [cluster?.clusterId, tls && successorId].filter((id) => id !== undefined);
  return liveNodes(addresses, { clusterIds, tls });
}

/** A folder that cannot be listed must not prevent the restore. */
async function folderWarnings(file: string, state: StoreState): Promise<string[]> {
  const folder = dirname(file);
  const backups = await readBackups(folder).catch((error: unknown) => {
    if (error instanceof Error && 'syscall' in error) return [];
    throw error;
  });
  return otherHistoryWarnings(backups, historyOf(state));
}
