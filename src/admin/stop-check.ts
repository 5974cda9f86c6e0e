import { SeqError, show } from '../base/errors.ts';
import { isFollowing } from '../model/store-health.ts';
import type { StoreMember, StoreStatus } from '../rpc/gen/seqsvr/v1/admin.ts';
import type { AllocView, GetArbiterResponse } from '../rpc/gen/seqsvr/v1/placement.ts';
import { type Inspection, leaderAmong, memberFaultOf, type NodeAnswer, type Split, viewOf } from './cluster-health.ts';

/** What is known about a cluster. */
export interface StopFacts extends Inspection {
  /** The leader's view, confirmed by a quorum AFTER the answers were collected. `undefined` if there is none. */
  readonly arbiter: GetArbiterResponse | undefined;
  /** The AllocSvrs that an operator has removed. Nobody waits for them. */
  readonly removed: ReadonlySet<string>;
}

export interface StopVerdict {
  /** The nodes that would stop, with workers listed one by one. */
  readonly names: readonly string[];
  readonly canStop: boolean;
  /** One of them leads, so a transfer would save an election. */
  readonly isLeader: boolean;
  /** Empty if they can stop. */
  readonly obstacles: readonly Obstacle[];
}

export interface Obstacle {
  readonly kind:
    | 'histories'
    | 'noLeader'
    | 'quorum'
    | 'catchUp'
    | 'disk'
    | 'absent'
    | 'lastAlloc'
    | 'moving'
    | 'paused'
    | 'dataDeleted'
    | 'certificate'
    | 'tokens';
  /** The node that needs attention, if it is a single one. */
  readonly node?: string;
  readonly message: string;
}

/** A store or an AllocSvr, as far as a stop depends on it. */
interface Node {
  readonly name: string;
  /** The cluster already works without it, so stopping it changes nothing. */
  readonly isOut: boolean;
  /** It could do the work of a node that stops: it votes, or it accepts sections. */
  readonly isAvailable: boolean;
  /** Why no other node should stop yet. */
  readonly obstacle: Obstacle | undefined;
}

/**
 * Decides whether the named nodes may stop together now. What is unknown counts against a stop. Any node that has not
 * come back is an obstacle even if enough others remain, so that a bad config ends a rollout at its first node.
 * Throws INVALID_ARGUMENT for a name that the leader does not know.
 */
export function checkStop(asked: readonly string[], facts: StopFacts): StopVerdict {
  const { answers, arbiter, removed, split } = facts;
  if (split !== undefined) return checkWithSplit(asked, facts, split);
  const leader = leaderAmong(answers);
  if (leader === undefined || arbiter?.term !== leader.term) return checkWithoutLeader(asked, facts);
  const answerAt = (address: string): NodeAnswer | undefined => answers.find((answer) => answer.address === address);
  const stores = leader.members.map((member) => ({
    ...storeNode(member, answerAt(member.address), leader),
    role: member.role,
  }));
  const allocs = arbiter.allocs.map((alloc) => ({
    ...allocNode(alloc, answerAt(alloc.address), {
      leaseMs: arbiter.lease?.leaseMs ?? 0,
      isRemoved: removed.has(alloc.id),
    }),
    sectionCount: alloc.sectionCount,
  }));
  const names = resolveNames(asked, { stores, allocs });
  const stays = ({ name }: Node): boolean => !names.includes(name);
  const leaves = (node: Node): boolean => !stays(node) && !node.isOut;

  const obstacles = deletedData(names, answers);
  if (stores.some((store) => leaves(store) && store.role !== 'learner')) {
    const voters = stores.filter(({ role }) => role === 'voter');
    const leftCount = voters.filter((voter) => stays(voter) && voter.isAvailable).length;
    const majority = Math.floor(voters.length / 2) + 1;
    if (leftCount < majority)
      obstacles.push({
        kind: 'quorum',
        message: `${leftCount} of ${voters.length} voters would be left, and a quorum needs ${majority}`,
      });
  }
  if (allocs.some(leaves) && !allocs.some((alloc) => stays(alloc) && alloc.isAvailable))
    obstacles.push({ kind: 'lastAlloc', message: 'no other AllocSvr could take over, so nothing would be served' });
  if (
    allocs.some((alloc) => leaves(alloc) && alloc.sectionCount > 0) &&
    (arbiter.policy?.isPaused || arbiter.heldBackBy !== '')
  )
    obstacles.push({
      kind: 'paused',
      message: "the arbiter is paused or held back, so no sections would move: see 'seqctl arbiter status'",
    });
  const nodes = [...stores, ...allocs];
  if (nodes.some(leaves))
    obstacles.push(
      ...nodes.filter(stays).flatMap(({ obstacle }) => obstacle ?? []),
      ...unsettledSections(arbiter, leader),
      ...refusedFiles(answers),
    );
  const isLeader = leader.members.some(({ id, name }) => id === leader.nodeId && names.includes(name));
  return { names, canStop: obstacles.length === 0, isLeader, obstacles };
}

/** Only stray nodes may stop. A name that both histories use at different addresses means the member. */
function checkWithSplit(names: readonly string[], facts: Inspection, { strays, problem }: Split): StopVerdict {
  const nodes = [...viewOf(facts).nodes, ...strays.map(({ name = '' }) => ({ name, state: 'stray' }))];
  const canStop = names.every((asked) => {
    const meant = nodes.filter(({ name }) => name === asked || isWorkerOf(asked, name));
    return meant.length > 0 && meant.every(({ state }) => state === 'stray');
  });
  return { names, canStop, isLeader: false, obstacles: canStop ? [] : [{ kind: 'histories', message: problem }] };
}

/** Without a leader, only a node that is certainly down may stop. That allows the repair of a lost quorum. */
function checkWithoutLeader(names: readonly string[], facts: Inspection): StopVerdict {
  const { nodes } = viewOf(facts);
  const stores = facts.answers.flatMap(({ status }) => (status?.role?.$case === 'store' ? [status.role.value] : []));
  // If a store knows a leader, the refused connections may be a fault between this program and the cluster.
  const isLeaderless = stores.length > 0 && stores.every(({ leaderId }) => leaderId === 0);
  const refused = facts.answers
    .filter(({ connectionFault }) => connectionFault === 'refused')
    .map(({ address }) => address);
  const isDown = (name: string): boolean =>
    nodes.some(
      (node) =>
        node.name === name && (node.state === 'quarantined' || (isLeaderless && refused.includes(node.address))),
    );
  if (names.every(isDown)) return { names, canStop: true, isLeader: false, obstacles: [] };
  const absent = nodes
    .filter(({ state }) => state === 'unreachable')
    .map(({ name, error }) => absence(name, `does not answer: ${error}`));
  const message = 'no leader with a quorum answers, so the effect of a stop is unknown';
  return { names, canStop: false, isLeader: false, obstacles: [{ kind: 'noLeader', message }, ...absent] };
}

function storeNode(member: StoreMember, answer: NodeAnswer | undefined, leader: StoreStatus): Node {
  const { name, role, isActive } = member;
  const store = answer?.status?.role?.$case === 'store' ? answer.status.role.value : undefined;
  const follows = store?.nodeId === member.id && isFollowing(store, leader);
  const blocked = (obstacle: Obstacle): Node => ({ name, isOut: !isActive && !follows, isAvailable: false, obstacle });
  const fault = memberFaultOf(member, answer, leader);
  const found = answer?.status?.name || name;
  if (fault !== undefined && found !== name) return blocked(absence(name, `is not at its address: found ${found}`));
  if (fault?.kind === 'quarantined' || fault?.kind === 'replaced')
    return blocked(absence(name, `needs 'seqctl member replace ${name}'`));
  if (fault?.kind === 'unreachable' || fault?.kind === 'empty' || fault?.kind === 'disconnected')
    return blocked(absence(name, fault.text));
  if (role === 'leaving' || (role === 'learner' && member.wantsVote))
    return blocked({
      kind: 'catchUp',
      node: name,
      message: `${name} is still ${role === 'leaving' ? 'leaving' : 'joining'} the voters`,
    });
  if (role === 'voter' && fault !== undefined)
    return blocked({
      kind: fault.kind === 'diskStalled' ? 'disk' : 'catchUp',
      node: name,
      message: `${name} ${fault.text}`,
    });
  return { name, isOut: false, isAvailable: true, obstacle: undefined };
}

/** An AllocSvr is back once the process that answers is the incarnation that renews with the leader. */
function allocNode(
  alloc: AllocView,
  answer: NodeAnswer | undefined,
  { leaseMs, isRemoved }: { readonly leaseMs: number; readonly isRemoved: boolean },
): Node {
  const { id: name, state, heardMsAgo } = alloc;
  const own = answer?.status?.role?.$case === 'alloc' ? answer.status.role.value : undefined;
  const isSilent = heardMsAgo > leaseMs / 2;
  const isDrained = state === 'draining' && alloc.sectionCount === 0;
  const isOut = state === 'gone' || isDrained || alloc.waitLeftMs === 0 || (own === undefined && isSilent);
  const unavailable = (obstacle?: Obstacle): Node => ({ name, isOut, isAvailable: false, obstacle });
  if (isRemoved) return unavailable();
  if (answer === undefined && state === 'joined') return unavailable(absence(name, 'has only just registered'));
  if (own?.allocId !== name) {
    const why =
      state === 'joined' && own === undefined
        ? `does not answer: ${answer?.error ?? 'another node is there'}`
        : 'has not come back';
    return unavailable(absence(name, `${why} (if it is permanently gone: 'seqctl alloc remove ${name}')`));
  }
  if (state === 'gone' || own.incarnation !== alloc.incarnation || !own.isServing || heardMsAgo < 0n || isSilent)
    return unavailable(absence(name, 'runs, but holds no fresh lease'));
  if (isDrained) return unavailable();
  if (state === 'draining')
    return unavailable({ kind: 'moving', node: name, message: `${name} is still handing off its sections` });
  return { name, isOut, isAvailable: true, obstacle: undefined };
}

function absence(node: string, what: string): Obstacle {
  return { kind: 'absent', node, message: `${node} ${what}` };
}

/**
 * The name in a config file with `workers` stands for NAME-1, NAME-2 and so on. An AllocSvr from before that setting
 * may remain as NAME.
 */
function resolveNames(
  asked: readonly string[],
  { stores, allocs }: Readonly<Record<'stores' | 'allocs', readonly Node[]>>,
): string[] {
  const known = [...stores, ...allocs].map(({ name }) => name);
  const names = asked.flatMap((name) => {
    const named = [...stores, ...allocs].find((node) => node.name === name);
    if (named !== undefined && (!named.isOut || stores.includes(named))) return [name];
    const meant = allocs.filter((alloc) => alloc === named || isWorkerOf(name, alloc.name));
    if (meant.length > 0) return meant.map((alloc) => alloc.name);
    throw new SeqError(
      'INVALID_ARGUMENT',
      `unknown store or AllocSvr ${show(name)} (nodes: ${known.join(', ')}). ` +
        'A gateway is not a member: it can stop while /readyz of the other gateways passes',
    );
  });
  return [...new Set(names)];
}

function isWorkerOf(supervisor: string, name: string): boolean {
  return name.replace(/-\d+$/, '') === supervisor;
}

function deletedData(names: readonly string[], answers: readonly NodeAnswer[]): Obstacle[] {
  return answers.flatMap(({ status }): Obstacle[] => {
    if (status === undefined || !names.includes(status.name) || !status.alarms.some(({ kind }) => kind === 'DELETED'))
      return [];
    return [
      {
        kind: 'dataDeleted',
        node: status.name,
        message: `files of ${status.name} were deleted, so a stop loses its data`,
      },
    ];
  });
}

/** Such a node may work on, but it would not come back from any restart, planned or not. */
function refusedFiles(answers: readonly NodeAnswer[]): Obstacle[] {
  const alarms = answers.flatMap(({ status }) => status?.alarms.map((one) => ({ ...one, node: status.name })) ?? []);
  return alarms.flatMap(({ kind, node, what }): Obstacle[] => {
    if (kind === 'TOKENS') return [{ kind: 'tokens', node, message: `${node} could not restart: ${what}` }];
    if (kind !== 'CERTIFICATE') return [];
    return [{ kind: 'certificate', node, message: `${node} could not reconnect: ${what}` }];
  });
}

/** Sections that no newest incarnation owns have no owner, or still belong to a process that crashed. */
function unsettledSections({ allocs, movingCount }: GetArbiterResponse, { sectionCount }: StoreStatus): Obstacle[] {
  const ownedCount = allocs.reduce((sum, alloc) => sum + (alloc.state === 'gone' ? 0 : alloc.sectionCount), 0);
  if (ownedCount < sectionCount)
    return [{ kind: 'moving', message: `${sectionCount - ownedCount} sections are waiting for an owner` }];
  return movingCount > 0 ? [{ kind: 'moving', message: `${movingCount} sections are still moving` }] : [];
}
