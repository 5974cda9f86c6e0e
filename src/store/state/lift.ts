import { optional, SeqError } from '../../base/errors.ts';
import { ceilingOf, slotsOf } from '../../model/ceilings.ts';
import { type Incarnation, type Seq, SEQ_MAX, toEpoch, toSeq } from '../../model/ids.ts';
import { type ImportedSpan, importedInto, withSpans } from './imports.ts';
import type { Alloc, Section, StoreState } from './state.ts';

/** A placeholder for the incarnation of a retired AllocSvr. */
export const NO_INCARNATION = '0'.repeat(32) as Incarnation;

/** What a jump, a forced recovery and a restore add to the ceilings. */
export interface Lift {
  /** Added to every ceiling. It must exceed what the lost entries can have granted. */
  readonly bump: bigint;
  /** Each ceiling also rises by this percentage of what was imported into it. See BumpEstimate. */
  readonly importedPercent?: number | undefined;
  /** A ceiling stops at 2^63-1, instead of failing the whole change. */
  readonly isSaturating?: boolean;
}

/**
 * Retires all owners, handoffs and incarnations, and lifts every ceiling. That includes sections that never had an
 * owner, because a lost entry may have assigned them. Returns the number of sections. Throws OUT_OF_RANGE if a ceiling
 * would exceed 2^63-1.
 */
export function liftAll(state: StoreState, { bump, importedPercent = 0, isSaturating }: Lift): number {
  // The extra lift is no traffic either, so it counts as imported.
  const spans: ImportedSpan[] = [];
  // Sections that shared a value also share the bumped value.
  const known = new Map<Section, Section>();
  for (const [number, section] of state.sections.entries()) {
    const extraOf = (slot?: number): bigint =>
      (importedInto(state.imports, number, slot) * BigInt(importedPercent)) / 100n;
    const isPlain = extraOf() === 0n;
    const bumpOf = (slot?: number): bigint => {
      const [wanted, room] = [bump + extraOf(slot), SEQ_MAX - ceilingOf(section, slot)];
      return isSaturating && wanted > room ? room : wanted;
    };
    const lifted = (isPlain ? known.get(section) : undefined) ?? liftedFrom(section, number, bumpOf);
    if (isPlain) known.set(section, lifted);
    state.setSection(number, lifted);
    for (const slot of slotsOf(lifted)) {
      // An own ceiling inherits the span of the shared one.
      const extra = slot === undefined ? extraOf() : extraOf(slot) - extraOf();
      if (extra > 0n)
        spans.push({ section: number, slot, from: ceilingOf(lifted, slot) - extra, to: ceilingOf(lifted, slot) });
    }
  }
  state.setImports(withSpans(state.imports, spans, state.sections));
  const { age } = state;
  if (age !== undefined)
    state.setAge({ ...age, liftedBy: age.liftedBy + bump < SEQ_MAX ? age.liftedBy + bump : SEQ_MAX });
  for (const alloc of state.allocs) {
    // It would otherwise count as absent, and no store could stop until it came back.
    if (wasRemoved(alloc)) {
      state.removeAlloc(alloc.id);
      continue;
    }
    // No existing incarnation may return. A new incarnation registers as usual.
    state.setAlloc({
      ...alloc,
      incarnation: NO_INCARNATION,
      former: [alloc.incarnation, ...alloc.former],
      state: 'gone',
    });
  }
  return state.sections.length;
}

/** Lifts every ceiling, because any key may have become busy since the snapshot (allocation rule 42). */
function liftedFrom(section: Section, number: number, bumpOf: (slot?: number) => bigint): Section {
  const { epoch, isPinned } = section;
  const lift = (slot?: number): Seq => {
    const [ceiling, bump] = [ceilingOf(section, slot), bumpOf(slot)];
    if (ceiling + bump <= SEQ_MAX) return toSeq(ceiling + bump);
    throw new SeqError(
      'OUT_OF_RANGE',
      `section ${number} is at ${ceiling}: with ${bump} more it would pass ${SEQ_MAX}`,
    );
  };
  // No earlier epoch issued a number above this base, except under an own ceiling.
  const base = lift();
  const own = optional(
    'ceilings',
    section.ceilings?.map(({ slot }) => ({ slot, ceiling: lift(slot) })),
  );
  return {
    owner: undefined,
    epoch: toEpoch(epoch + 1),
    base,
    maxSeq: base,
    ...own,
    next: undefined,
    handoff: undefined,
    isPinned,
  };
}

/** Whether an operator has removed an AllocSvr. A reported exit and a lift also leave one gone. */
export function wasRemoved({ state, dead, incarnation }: Alloc): boolean {
  return state === 'gone' && !dead.includes(incarnation) && incarnation !== NO_INCARNATION;
}

/** Returns a generation above the old one. Using the time also puts it above earlier lifts of the same state. */
export function generationAfter(oldGeneration: number, wallMs: number): number {
  return Math.max(oldGeneration + 1, Math.floor(wallMs / 1000));
}
