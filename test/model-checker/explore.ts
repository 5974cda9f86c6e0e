import { InvariantError } from '../../src/base/assert.ts';
import type { Bounds } from './bounds.ts';
import { Canonical } from './canonical.ts';
import { checkState, checkStep } from './checks.ts';
import { State } from './layout.ts';
import type { Mutant } from './mutants.ts';
import { getsWell } from './recovery.ts';
import { stepsFrom } from './steps.ts';
import { tidy } from './tidy.ts';
import { Visited } from './visited.ts';
import { type Emit, Violation, World } from './world.ts';

export interface Exploration {
  readonly stateCount: number;
  readonly stepCount: number;
  /** The largest number of steps that is needed to reach any state. */
  readonly depth: number;
  /** The number of states that have no next step. */
  readonly stuckCount: number;
  /** The number of states from which the cluster was shown to be able to recover. */
  readonly recoveredCount: number;
  /** The first violation found, or undefined if no visited state breaks an invariant. */
  readonly violation: { readonly what: string; readonly trace: readonly string[] } | undefined;
  /** False if the exploration stopped early, at `statesMax` or at a violation. */
  readonly isWhole: boolean;
}

export interface ExploreOptions {
  readonly bounds: Bounds;
  readonly mutant?: Mutant | undefined;
  /** One in this many states is checked for whether the cluster can recover from it. By default all are checked. */
  readonly recoverEvery?: number;
  /** The exploration stops once it has visited more than this many states. */
  readonly statesMax?: number;
  /** Receives the progress at the start of each level of the breadth-first search. */
  readonly onLevel?: (progress: {
    readonly depth: number;
    readonly stateCount: number;
    readonly waitingCount: number;
  }) => void;
}

function textOf({ cells }: State): string {
  return String.fromCharCode(...cells);
}

function stateOf(text: string): State {
  return new State(Array.from({ length: text.length }, (_, place) => text.charCodeAt(place)));
}

/** Visits every state that is reachable within the bounds, breadth first. Stops at the first violation. */
export function explore({ bounds, mutant, recoverEvery = 1, statesMax = 1e8, onLevel }: ExploreOptions): Exploration {
  const world = new World(bounds, mutant);
  const canonical = new Canonical(world);
  const visited = new Visited();
  let stepCount = 0;
  let stuckCount = 0;
  let recoveredCount = 0;
  let depth = 0;
  // Queued states are stored as strings, which are the most compact form of an array of small numbers.
  let level: { readonly cells: string; readonly number: number }[] = [];
  const first = canonical.of(world.first());
  level.push({ cells: textOf(first), number: visited.add(first.cells, 0) ?? 0 });
  const done = (rest: Pick<Exploration, 'violation' | 'isWhole'>): Exploration => ({
    stateCount: visited.count,
    stepCount,
    depth,
    stuckCount,
    recoveredCount,
    ...rest,
  });

  while (level.length > 0) {
    onLevel?.({ depth, stateCount: visited.count, waitingCount: level.length });
    const following: typeof level = [];
    for (const { cells, number } of level) {
      const state = stateOf(cells);
      const before = stepCount;
      try {
        stepsFrom(world, state, (next) => {
          stepCount += 1;
          checkStep(world, state, next);
          const found = canonical.of(next);
          const added = visited.add(found.cells, number);
          if (added === undefined) return;
          following.push({ cells: textOf(found), number: added });
          checkState(world, found);
          // Mutants skip the recovery check, because they are expected to violate other invariants.
          if (mutant !== undefined || added % recoverEvery !== 0) return;
          recoveredCount += 1;
          if (!getsWell(world, found))
            throw new Violation('with no fault any more no way leads back to a state in which every section is served');
        });
      } catch (error) {
        if (!(error instanceof Violation) && !(error instanceof InvariantError)) throw error;
        return done({
          violation: { what: error.message, trace: traceOf(world, canonical, visited, number) },
          isWhole: false,
        });
      }
      if (stepCount === before) stuckCount += 1;
      if (visited.count > statesMax) return done({ violation: undefined, isWhole: false });
    }
    level = following;
    if (level.length > 0) depth += 1;
  }
  return done({ violation: undefined, isWhole: true });
}

/**
 * Describes the steps that lead to state `to`, followed by the step that caused the violation. The replay does not swap
 * AllocSvrs or sections, so each name means the same throughout the trace.
 */
function traceOf(world: World, canonical: Canonical, visited: Visited, to: number): readonly string[] {
  const trace: string[] = [];
  let state = world.first();
  tidy(world, state);
  for (const number of visited.pathTo(to).slice(1)) {
    let found: { readonly next: State; readonly words: string } | undefined;
    stepsFrom(world, state, (next, ...about) => {
      if (found === undefined && visited.numberOf(canonical.of(next).cells) === number)
        found = { next, words: wordsOf(about) };
    });
    if (found === undefined) throw new RangeError('every state on the way came from the one before');
    trace.push(found.words);
    state = found.next;
  }
  return [...trace, lastOf(world, state)];
}

/** Describes the step from `state` that causes the violation. */
function lastOf(world: World, state: State): string {
  let words = '';
  try {
    stepsFrom(world, state, (next, ...about) => {
      words = wordsOf(about);
      checkStep(world, state, next);
      checkState(world, next);
      if (world.mutant === undefined && !getsWell(world, next)) throw new Violation('it does not get well');
    });
  } catch (error) {
    if (error instanceof Violation) return words;
    if (error instanceof InvariantError) return 'an assert of the product fails';
  }
  throw new RangeError('the last step breaks a promise');
}

function wordsOf([what, run = -1, section = -1]: Parameters<Emit> extends [unknown, ...infer About]
  ? About
  : never): string {
  return `${what}${run < 0 ? '' : ` ${run}`}${section < 0 ? '' : `, section ${section}`}`;
}
