import { SeqError } from '../../base/errors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { parseName } from '../../model/ids.ts';
import {
  AdminServiceService as Admin,
  type RejoinRequest,
  type StoreMember,
  type StoreStatus,
} from '../../rpc/gen/seqsvr/v1/admin.ts';
import { type ClusterSession, withSession } from '../connect/session.ts';
import { confirm, printDryRun, type Streams } from '../print/terminal.ts';
import { checkAdd } from './checks.ts';
import { printMember, promotionProgress } from './rows.ts';
import { reportOutdatedContexts } from './outdated-contexts.ts';
import { reportStaleConfigs } from './stale-configs.ts';
import { fetchJoiningMember, type JoinArgs, type JoiningMember, requireSameCluster, storeOf } from './target.ts';
import { parseTarget } from '../connect/connection.ts';

/** The polling interval while a store restarts to rejoin. */
const POLL_EVERY_MS = 250;

interface ReplaceArgs extends JoinArgs {
  /** The replacement machine. `undefined` if the same node rejoins with new data. */
  readonly by: { readonly name: string; readonly address: string } | undefined;
  readonly isConfirmed: boolean;
}

/**
 * `seqctl member replace NAME [NEWNAME ADDR]`. The new member joins as a learner and catches up. One configuration
 * change then promotes it and removes the old member, which keeps its vote until then. A repeated command resumes where
 * the previous one stopped.
 */
export function memberReplace(args: ReplaceArgs, streams: Streams): Promise<number> {
  const name = parseName(args.name, 'NAME');
  const by =
    args.by === undefined
      ? undefined
      : { name: parseName(args.by.name, 'NEWNAME'), address: parseTarget(args.by.address, 'ADDR') };
  return withSession(args, async (session) => {
    const clusterId = await session.clusterId();
    const { members } = await session.list();
    const inProgress = members.find(
      (member) => member.replacesId !== 0 && isReplacing(member, { name, by: by?.name }, members),
    );
    const old =
      inProgress === undefined ? await session.member(name) : members.find(({ id }) => id === inProgress.replacesId);
    if (old === undefined) throw new SeqError('INVALID_ARGUMENT', `unknown member ${name}`);
    const { consequence, prepare } = await planReplacement(session, { old, by, clusterId, inProgress });
    if (args.isDryRun) return printDryRun(streams, args, { command: 'member replace', change: consequence });
    if (inProgress === undefined)
      await confirm({ consequence, word: old.name, isConfirmed: args.isConfirmed, flag: '--yes' }, streams);
    const joining = await prepare();
    const isNew = ({ nodeUuid }: StoreMember): boolean => nodeUuid === joining.nodeUuid;
    if (inProgress === undefined) {
      const request = { ...joining, clusterId, isLearner: false, replacesId: old.id };
      await session.change(
        (channel, options) => channel.call(Admin.addMember, request, options),
        (now) => now.some(isNew),
      );
    }
    if (args.waits)
      await session.until(`the replacement of ${name}`, (now) => replacementProgress(now, { old, isNew, joining }));
    await printMember(session, streams, { args, kind: 'MemberReplaced', is: isNew });
    if (joining.address !== old.address)
      await reportStaleConfigs(args, streams, { address: old.address, members: [...members, joining] });
    args.updateContext?.();
    reportOutdatedContexts(streams.output, { before: members, removed: old.address, added: joining.address });
    return EXIT.ok;
  });
}

/** Explains how a member that lost its data comes back. */
function rejoinAdvice({ name, address, peerAddress }: StoreMember): string {
  return (
    'start it with an empty dataDir and four changes to its config: ' +
    `remove 'nodeId', and add 'join: true', 'advertise: ${address}' ` +
    `and 'peerAdvertise: ${peerAddress}' ` +
    `('seqctl member config ${name} --from OLD.yaml --out NEW.yaml' writes that file)`
  );
}

/** Whether an earlier invocation of the same command added this member. */
function isReplacing(
  member: StoreMember,
  names: { readonly name: string; readonly by: string | undefined },
  members: readonly StoreMember[],
): boolean {
  const old = members.find(({ id }) => id === member.replacesId);
  return old?.name === names.name && member.name === (names.by ?? names.name);
}

function replacementProgress(
  members: readonly StoreMember[],
  {
    old,
    isNew,
    joining,
  }: {
    readonly old: StoreMember;
    readonly isNew: (member: StoreMember) => boolean;
    readonly joining: Pick<JoiningMember, 'name'>;
  },
): string | undefined {
  const word = promotionProgress(members.find(isNew), joining.name);
  if (word !== undefined) return word;
  return members.some(({ id }) => id === old.id) ? `${old.name} (id ${old.id}) is still leaving` : undefined;
}

interface Replacement {
  readonly old: StoreMember;
  readonly by: { readonly name: string; readonly address: string } | undefined;
  readonly clusterId: string;
  /** The replacement that an earlier run of the command added. */
  readonly inProgress: StoreMember | undefined;
}

interface ReplacementPlan {
  readonly consequence: string;
  /** Resolves once the replacement store is running and waiting to be added. */
  readonly prepare: () => Promise<Omit<JoiningMember, 'clusterId'>>;
}

/** Checks the preconditions and changes nothing, so that a dry run fails where the real command does. */
async function planReplacement(
  session: ClusterSession,
  { old, by, clusterId, inProgress }: Replacement,
): Promise<ReplacementPlan> {
  if (inProgress !== undefined) {
    const { name, id } = inProgress;
    const consequence = `this waits for ${name} (id ${id}), which is already replacing ${old.name}`;
    return { consequence, prepare: () => Promise.resolve(inProgress) };
  }
  const { name, address } = by ?? old;
  const store = by === undefined ? await requireReplaceable(session, { old, clusterId }) : undefined;
  const consequence = store === undefined ? replaceByText(old, name) : consequenceOf(old, store);
  if (store?.quarantine !== undefined) {
    // The store draws its new identity only when it rejoins.
    await checkAdd(session, { ...old, clusterId, id: 0, nodeUuid: 'new' }, old.id);
    return { consequence, prepare: () => rejoin(session, old, { clusterId, nodeUuid: store.nodeUuid }) };
  }
  const joining = await fetchJoiningMember(session, { name, address, clusterId });
  await checkAdd(session, joining, old.id);
  return { consequence, prepare: () => Promise.resolve(joining) };
}

function replaceByText({ name, id }: StoreMember, by: string): string {
  return `this replaces ${name} (id ${id}) with ${by}: ${name} exits, and its data cannot be used again`;
}

function consequenceOf({ name, id, address }: StoreMember, { quarantine }: StoreStatus): string {
  if (quarantine === undefined)
    return (
      `this replaces the old data of ${name} (id ${id}) with the new data directory at ${address}; ` +
      'the old data cannot be used again'
    );
  const { reason, highestCeiling } = quarantine;
  const risk =
    highestCeiling === undefined
      ? ''
      : `. Numbers up to ${highestCeiling} may repeat; 'seqctl cluster status' says whether to restore first`;
  return `${name} (id ${id}) is quarantined: ${reason}${risk}. This moves its data aside and lets it rejoin empty`;
}

/** Makes a quarantined store move its data aside, and returns its new identity. */
async function rejoin(session: ClusterSession, old: StoreMember, request: RejoinRequest): Promise<JoiningMember> {
  const { name, address } = old;
  const { movedTo } = await session.finder.callAt(address, (channel, options) =>
    channel.call(Admin.rejoin, request, options),
  );
  session.progress(`the old data of ${name} is in ${movedTo} there`);
  await waitUntilJoining(session, old);
  return fetchJoiningMember(session, { name, address, clusterId: request.clusterId });
}

/** Returns the status of the store at the old member's address. Throws unless it is quarantined or has new data. */
async function requireReplaceable(
  session: ClusterSession,
  { old, clusterId }: Pick<Replacement, 'old' | 'clusterId'>,
): Promise<StoreStatus> {
  const { name, address } = old;
  const elsewhere = `to let another machine take its place: 'seqctl member replace ${name} NEWNAME ADDR'`;
  const status = await session.awaitStatus(
    address,
    (why) =>
      `${name} does not answer at ${address} (${why}): start it; ` +
      `if its data is lost, ${rejoinAdvice(old)}; ${elsewhere}`,
  );
  const store = storeOf(status, address);
  requireSameCluster(status, { address, clusterId });
  if (store.quarantine === undefined && store.nodeUuid === old.nodeUuid) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${name} at ${address} needs no new data: its data is sound, and it is a ${store.standing}; ${elsewhere}`,
    );
  }
  if (store.quarantine === undefined && store.nodeId === old.id) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${name} lost its data, so it cannot return as node ${old.id}: stop it, then ${rejoinAdvice(old)}`,
    );
  }
  return store;
}

/** Waits until the store that moved its data aside is ready to join. */
async function waitUntilJoining(session: ClusterSession, { name, address }: StoreMember): Promise<void> {
  let word = `${name} does not answer yet`;
  while (session.finder.leftMs > 0) {
    const status = await session.finder.statusAt(address, (reason) => {
      word = `${name} does not answer yet (${reason})`;
    });
    if (status !== undefined) {
      const { standing, quarantine } = storeOf(status, address);
      if (quarantine === undefined && standing === 'joining') return;
      word = `${name} is ${standing}`;
    }
    session.progress(word);
    await session.finder.pause(POLL_EVERY_MS);
  }
  throw new SeqError('TIMEOUT', `its data is put aside, but ${word}; run the command again once it is up`, {
    definite: true,
  });
}
