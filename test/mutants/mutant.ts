import { posix } from 'node:path';

/** Some text of a source file, and what takes its place. */
export interface Edit {
  /** Any white space stands for any other. */
  readonly from: string;
  readonly to: string;
}

/** A test that must fail. */
export interface Detector {
  readonly file: string;
  /** A part of its full title. */
  readonly name: string;
}

/** One seeded bug: some rule taken out of a copy of the source, and the test that must notice. */
export interface Mutant {
  readonly name: string;
  /** What is broken. `rule N` and `invariant N` are in docs/internals/rules.md, and `hazard N` in raft-hazards.md. */
  readonly rule: string;
  /** Below src. */
  readonly file: string;
  readonly edits: readonly Edit[];
  readonly test: Detector;
  /** The simulator is asked too (`--with-sim`). */
  readonly isForSim: boolean;
}

interface Written extends Omit<Mutant, 'name' | 'edits' | 'test' | 'isForSim'>, Edit {
  /** More edits of the same file. */
  readonly also?: readonly Edit[];
  /** A path relative to test/unit, and a part of the test's full title. */
  readonly test: readonly [file: string, name: string];
  readonly isForSim?: true;
}

/** A mutant as the tables say it. */
export function mutant(name: string, { from, to, also = [], test: [file, title], isForSim, ...rest }: Written): Mutant {
  return {
    name,
    ...rest,
    edits: [{ from, to }, ...also],
    test: { file: posix.join('test/unit', file), name: title },
    isForSim: isForSim === true,
  };
}

/**
 * The source with the bug in it. Throws unless each edit is found exactly once: a stale mutant must not pass for
 * one that was found.
 */
export function mutate(source: string, { name, file, edits }: Pick<Mutant, 'name' | 'file' | 'edits'>): string {
  return edits.reduce((code, { from, to }) => {
    const places = [...code.matchAll(patternOf(from))];
    const [place] = places;
    if (place === undefined || places.length > 1)
      throw new Error(`mutant ${name}: found ${places.length} times in src/${file}: ${from}`);
    return code.slice(0, place.index) + to + code.slice(place.index + place[0].length);
  }, source);
}

function patternOf(text: string): RegExp {
  const words = text.trim().split(/\s+/);
  return new RegExp(words.map((word) => RegExp.escape(word)).join('\\s+'), 'g');
}
