import type { AllocId, Incarnation } from '../model/ids.js';
import { bounded, bySection, deal, type Dealt, joined, level, type Piece, type Taker, weightOf } from './balancer.js';
import { type Candidate, type Move, NO_PLAN, type Plan, sectionsIn, type SectionSpan } from './cluster-view.js';
import { type Brake, brakeOf, showBrake } from './liveness.js';
import { hasMoves, isOrphan, primariesIn, type Situation, Survey, takersIn } from './planner-input.js';

/** A plan that takes sections from runs that are over: they must not renew while it is decided. */
export interface Takeover extends Plan {
  readonly from: ReadonlySet<Incarnation>;
}

type Cause = 'reportedDead' | 'leaseOver' | 'formerRuns' | 'noOwner';

interface Orphan {
  readonly piece: Piece;
  readonly cause: Cause;
}

/**
 * Who takes the sections that nobody can serve: whatever has no owner, or one whose lease is surely over, or that is dead.
 * Sections with a living owner do not move. What an owner gave back with its counters goes back to it when it lives: then
 * a clean restart of everything jumps nobody.
 */
export function planAssignment(situation: Situation): Takeover {
  const none = { ...NO_PLAN, from: new Set<Incarnation>() };
  if (!situation.view.holdings.some((holding) => isOrphan(situation, holding))) return none;
  const survey = new Survey(situation);
  const brake = brakeOf(situation);
  const orphans = orphansOf(situation, survey).filter((orphan) => !isWithheld(situation, brake, orphan));
  const takers = survey.takers(takersIn(situation));
  const { heirs, others } = toHeirs(orphans, takers);
  const dealt = [...heirs, ...dealToSuccessors(situation, others, takers)];
  if (dealt.length === 0) return none;
  const from = new Set(dealt.flatMap(({ piece }) => piece.holding.holder ?? []));
  return { ...planOf(dealt, assignmentReason(situation, orphans, dealt)), from };
}

/**
 * Planned moves that come to nothing, because whom they go to is lost: their living owners keep them. `isStuck`: none of
 * those under way gets on, so all are called off.
 */
export function planCancel(situation: Situation, { isStuck }: { readonly isStuck: boolean }): Plan {
  if (!hasMoves(situation.view)) return NO_PLAN;
  const owners = new Map(takersIn(situation).map((owner) => [owner.incarnation, owner]));
  const survey = new Survey(situation);
  const dealt = survey.pieces.flatMap((piece): readonly Dealt[] => {
    const { holder, next } = piece.holding;
    const to = holder === undefined || next === undefined ? undefined : owners.get(holder);
    return to === undefined || (survey.isMoving(piece.holding) && !isStuck) ? [] : [{ piece, to }];
  });
  return planOf(dealt, `${REASONS.calledOff}: ${isStuck ? 'planned moves do not get on' : 'whom the sections were to go to is lost'}`);
}

/** A plan for as many sections as may be on their way together; `isPart`: there is more to move. */
export interface Batch extends Plan {
  readonly isPart: boolean;
}

/**
 * What an AllocSvr that is about to stop still has, to the others: all of it in one plan. It serves on until each section has gone, and those that
 * nobody used go by ranges, so the bound on moves that are on their way is for others.
 */
export function planDrain(situation: Situation): Plan {
  const { view, living } = situation;
  const leaving = new Set(view.draining.map(({ incarnation }) => incarnation).filter((incarnation) => living.has(incarnation)));
  const takers = idleOnesLast(situation);
  if (leaving.size === 0 || takers.length === 0) return NO_PLAN;
  const survey = new Survey(situation);
  const pieces = survey.pieces.filter(({ holding }) => holding.holder !== undefined && leaving.has(holding.holder) && !survey.isMoving(holding));
  const dealt = deal(pieces, survey.takers(takers));
  return planOf(dealt, withNames(REASONS.draining, ownersOf(dealt)));
}

/** What makes the living level. Nothing, when it is not worth it or when a section has no living owner. */
export function planRebalance(situation: Situation): Batch {
  const survey = new Survey(situation);
  const { batch, isPart } = batchOf(planLevel(situation, survey, false), situation, survey);
  return { moves: batch, reason: batch.length === 0 ? '' : REASONS.spread, isPart };
}

/** All that makes the living level for an operator: small differences count, and standbys give back what they took over. */
export function planLevelling(situation: Situation): readonly Move[] {
  return planLevel(situation, new Survey(situation), true);
}

/** The first part of it that may be on its way now; none while more than half of what may be still is, so that batches are few. */
export function batchOf<Span extends SectionSpan>(
  spans: readonly Span[],
  { view: { policy } }: Situation,
  { movingCount }: Survey,
): { readonly batch: readonly Span[]; readonly isPart: boolean } {
  const room = policy.movesInFlightMax - movingCount;
  const isRoomy = room * 2 >= policy.movesInFlightMax;
  return { batch: isRoomy ? bounded(spans, room) : [], isPart: sectionsIn(spans) > (isRoomy ? room : 0) };
}

function planLevel(situation: Situation, survey: Survey, isForced: boolean): readonly Move[] {
  const { view, living } = situation;
  // Nothing goes back from a standby by itself: one switch is enough (article, "Disaster 1.0").
  if (view.policy.placement === 'primary-standby' && !isForced) return [];
  const isServed = view.holdings.every(({ holder }) => holder !== undefined && living.has(holder));
  const takers = idleOnesLast(situation);
  if (takers.length === 0 || (!isForced && !isServed)) return [];
  const joinedIn = new Set(takersIn(situation).map(({ incarnation }) => incarnation));
  const pieces = survey.pieces.filter(
    ({ holding }) => holding.holder !== undefined && joinedIn.has(holding.holder) && !survey.isMoving(holding) && !holding.isPinned,
  );
  const fixed = new Map(survey.takers(takers).map(({ to, weight }) => [to.incarnation, weight]));
  for (const { holding, sectionCount, weight } of pieces) {
    const all = holding.holder === undefined ? undefined : fixed.get(holding.holder);
    if (holding.holder !== undefined && all !== undefined) fixed.set(holding.holder, all - sectionCount * weight);
  }
  return level({ pieces, fixed, takers, isForced });
}

function orphansOf({ view, expired }: Situation, { pieces }: Survey): readonly Orphan[] {
  const newest = new Set([...view.allocs, ...view.draining].map(({ incarnation }) => incarnation));
  return pieces.flatMap((piece): readonly Orphan[] => {
    const { holder } = piece.holding;
    if (holder === undefined) return [{ piece, cause: 'noOwner' }];
    if (!expired.has(holder)) return [];
    if (view.dead.has(holder)) return [{ piece, cause: 'reportedDead' }];
    return [{ piece, cause: newest.has(holder) ? 'leaseOver' : 'formerRuns' }];
  });
}

/**
 * The brake takes nothing from the silent, who may come back. What has no owner, a dead one, or one that its own successor
 * has replaced, nobody comes back to.
 */
function isWithheld({ view, living, isSettled, awaitsHeirs }: Situation, brake: Brake | undefined, { piece: { holding }, cause }: Orphan): boolean {
  if (cause !== 'noOwner') return cause === 'leaseOver' && brake !== undefined;
  const { heir } = holding;
  if (heir === undefined) return !isSettled;
  if (!awaitsHeirs || view.allocs.some(({ id, incarnation }) => id === heir && living.has(incarnation))) return false;
  // While it still gives other sections away it can hand over the counters of these too.
  const leaving = view.draining.find(({ id, incarnation }) => id === heir && living.has(incarnation));
  return leaving === undefined || !view.holdings.some(({ holder }) => holder === leaving.incarnation);
}

function toHeirs(orphans: readonly Orphan[], takers: readonly Taker[]): { readonly heirs: readonly Dealt[]; readonly others: readonly Piece[] } {
  const takerOf = new Map(takers.map((taker) => [taker.to.id, taker]));
  const heirs: Dealt[] = [];
  const others: Piece[] = [];
  for (const { piece } of orphans) {
    const taker = piece.holding.heir === undefined ? undefined : takerOf.get(piece.holding.heir);
    if (taker === undefined) {
      others.push(piece);
      continue;
    }
    taker.weight += weightOf([piece]);
    heirs.push({ piece, to: taker.to });
  }
  return { heirs, others };
}

/** Each owner's pieces to those who may take them over; owners with the same successors are dealt out together. */
function dealToSuccessors(situation: Situation, pieces: readonly Piece[], takers: readonly Taker[]): readonly Dealt[] {
  const takerOf = new Map(takers.map((taker) => [taker.to.id, taker]));
  const groups = new Map<string, { readonly takers: readonly Taker[]; readonly pieces: Piece[] }>();
  const groupOf = (owner: AllocId | undefined): { readonly pieces: Piece[] } => {
    const successors = successorsOf(situation, owner);
    const key = successors.map(({ id }) => id).join();
    const group = groups.get(key) ?? { takers: successors.flatMap(({ id }) => takerOf.get(id) ?? []), pieces: [] };
    groups.set(key, group);
    return group;
  };
  const byOwner = new Map<AllocId | undefined, { readonly pieces: Piece[] }>();
  for (const piece of pieces) {
    const { holderId: owner } = piece.holding;
    const group = byOwner.get(owner) ?? groupOf(owner);
    byOwner.set(owner, group);
    group.pieces.push(piece);
  }
  return [...groups.values()].flatMap((group) => (group.takers.length === 0 ? [] : deal(group.pieces, group.takers)));
}

function assignmentReason({ view }: Situation, orphans: readonly Orphan[], dealt: readonly Dealt[]): string {
  const given = new Set(dealt.map(({ piece }) => piece.holding));
  const ownersFor = (wanted: Cause): AllocId[] =>
    orphans.flatMap(({ piece: { holding }, cause }) => (cause === wanted && given.has(holding) ? (holding.holderId ?? []) : []));
  const hasCause = (wanted: Cause): boolean => orphans.some(({ piece, cause }) => cause === wanted && given.has(piece.holding));
  const causes = (['reportedDead', 'leaseOver', 'formerRuns', 'noOwner'] as const).filter(hasCause);
  const { standbys } = view.policy;
  // Its own sections are nothing that it takes over.
  const takingOver = dealt.filter(
    ({ piece: { holding }, to }) => standbys.includes(to.id) && holding.holderId !== undefined && holding.holderId !== to.id,
  );
  const named = causes.map((cause) => (cause === 'formerRuns' ? REASONS[cause] : withNames(REASONS[cause], ownersFor(cause))));
  const standby = takingOver.length === 0 ? [] : [withNames(REASONS.standbyTakesOver, idsOf(takingOver))];
  return [...standby, ...named].join('; ');
}

function planOf(dealt: readonly Dealt[], reason: string): Plan {
  if (dealt.length === 0) return NO_PLAN;
  const moves = [...dealt].sort((one, other) => bySection(one.piece, other.piece));
  return { moves: joined(moves.map(({ piece: { firstSection, sectionCount }, to }) => ({ firstSection, sectionCount, to }))), reason };
}

function ownersOf(dealt: readonly Dealt[]): readonly AllocId[] {
  return dealt.flatMap(({ piece }) => piece.holding.holderId ?? []);
}

function idsOf(dealt: readonly Dealt[]): readonly AllocId[] {
  return dealt.map(({ to }) => to.id);
}

/** What should be done now, and why. */
export type Step =
  | {
      readonly kind: 'assign' | 'planMove';
      readonly moves: readonly Move[];
      readonly reason: string;
      /** Runs that it takes sections from without their help: they must not renew while it is decided. */
      readonly from: ReadonlySet<Incarnation>;
      /** More of the same is to come: the next part need not wait for quiet. */
      readonly goesOn: boolean;
      /** It makes the living level, and that for a while. */
      readonly isLevelling: boolean;
    }
  | { readonly kind: 'none'; readonly goesOn: boolean };

export interface Outlook {
  readonly step: Step;
  /** Why something is left alone that would be done otherwise, in words; undefined: nothing holds decisions back. */
  readonly heldBy: string | undefined;
}

/** The living are made level only when nothing has changed for a while; moves are stuck when none of them gets on for a while. */
export interface Pace {
  readonly isQuiet: boolean;
  readonly isStuck: boolean;
}

const PAUSED = 'paused by an operator';
const NOBODY: ReadonlySet<Incarnation> = new Set();

/**
 * The next step, by importance: give away what nobody can serve, call off moves that come to nothing, empty who is about
 * to stop, and when all is quiet spread evenly. Pure.
 */
export function nextStep(situation: Situation, pace: Pace): Outlook {
  if (situation.view.policy.isPaused) return { step: { kind: 'none', goesOn: false }, heldBy: PAUSED };
  const brake = brakeOf(situation);
  return { step: stepOf(situation, pace, brake !== undefined), heldBy: brake && showBrake(brake) };
}

/** What would be done, were it not paused. */
export function outlookOf(situation: Situation): Outlook {
  const { view } = situation;
  const { step, heldBy } = nextStep(
    { ...situation, view: { ...view, policy: { ...view.policy, isPaused: false } } },
    { isQuiet: true, isStuck: false },
  );
  return { step, heldBy: view.policy.isPaused ? PAUSED : heldBy };
}

function stepOf(situation: Situation, { isQuiet, isStuck }: Pace, isBraking: boolean): Step {
  const { from, ...assignment } = planAssignment(situation);
  if (assignment.moves.length > 0) return { kind: 'assign', ...assignment, from, goesOn: false, isLevelling: false };
  // Planned moves can wait for better times.
  if (isBraking) return { kind: 'none', goesOn: false };
  const cancelled = planCancel(situation, { isStuck });
  if (cancelled.moves.length > 0) return { kind: 'planMove', ...cancelled, from: NOBODY, goesOn: false, isLevelling: false };
  const drained = planDrain(situation);
  if (drained.moves.length > 0) return { kind: 'planMove', ...drained, from: NOBODY, goesOn: false, isLevelling: false };
  if (!isQuiet) return { kind: 'none', goesOn: false };
  const { isPart: isPartLevel, ...levelled } = planRebalance(situation);
  if (levelled.moves.length === 0) return { kind: 'none', goesOn: isPartLevel };
  return { kind: 'planMove', ...levelled, from: NOBODY, goesOn: isPartLevel, isLevelling: true };
}

/**
 * Who takes over what `owner` can no longer serve; undefined: nobody owned it. Empty: nobody can.
 *
 * `balanced` (article, "Disaster 2.0"): everybody. `primary-standby` ("Disaster 1.0"): the article has one primary and one
 * cold standby, and one of the two has everything. With several of them each primary has one standby, which takes ALL
 * that a lost primary had; the other primaries get nothing more to do, for each is sized for its own. Only when no standby
 * lives they share it. Whatever else there is to give goes to the primaries as long as one lives.
 */
export function successorsOf(situation: Situation, owner: AllocId | undefined): readonly Candidate[] {
  const { policy } = situation.view;
  if (policy.placement === 'balanced') return takersIn(situation);
  const living = takersIn(situation);
  const isStandby = (id: AllocId): boolean => policy.standbys.includes(id);
  if (owner === undefined || isStandby(owner)) return idleOnesLast(situation);
  // It came back before anybody took over.
  const itself = living.filter(({ id }) => id === owner);
  if (itself.length > 0) return itself;
  const standbys = living.filter(({ id }) => isStandby(id));
  // By its place among the primaries: two that are lost together go to two standbys.
  const standby = standbys[Math.max(0, primariesIn(situation.view).indexOf(owner)) % Math.max(1, standbys.length)];
  return standby === undefined ? living : [standby];
}

/** For whatever is no takeover: under `primary-standby` standbys get nothing as long as a primary lives. */
export function idleOnesLast(situation: Situation): readonly Candidate[] {
  const { placement, standbys } = situation.view.policy;
  const living = takersIn(situation);
  if (placement === 'balanced') return living;
  const primaries = living.filter(({ id }) => !standbys.includes(id));
  // One switch and not several: one of them has everything.
  return primaries.length > 0 ? primaries : living.slice(0, 1);
}

/**
 * What the reason of a decision begins with. The metrics count sections by these words (telemetry/store-metrics.ts), so there
 * are few, and names come after them.
 */
export const REASONS = {
  reportedDead: 'reported dead',
  leaseOver: 'lease over',
  standbyTakesOver: 'standby takes over',
  formerRuns: 'former runs are over',
  noOwner: 'sections without an owner',
  draining: 'draining',
  spread: 'spread evenly',
  operator: 'operator',
  calledOff: 'called off',
} as const;

/** Names in one reason; of the others it gives the number. */
const NAMES_MAX = 10;

/** `lease over: a1, a2`; names in order, each once. */
export function withNames(reason: string, ids: Iterable<AllocId>): string {
  const names = [...new Set(ids)].sort();
  if (names.length === 0) return reason;
  const more = names.length - NAMES_MAX;
  return `${reason}: ${names.slice(0, NAMES_MAX).join(', ')}${more > 0 ? ` and ${more} more` : ''}`;
}
