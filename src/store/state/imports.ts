import { ceilingOf, type Ceilings } from '../../model/ceilings.ts';

/** The cluster level from which imports are recorded. */
export const IMPORTS_LEVEL = 3;
/** The maximum spans in one command. */
export const SPANS_MAX = 1_000;
/** Above every section number. */
const IDS_PER_SLOT = 2 ** 21;

/** An import lifted a ceiling from `from` to at least `to`. */
export interface ImportedSpan {
  readonly section: number;
  /** The imported key slot. The span belongs to its own ceiling if it has one, and otherwise to maxSeq. */
  readonly slot?: number | undefined;
  readonly from: bigint;
  readonly to: bigint;
}

/** The part of a ceiling that is known to come from imports, and not from traffic. */
export interface Imported {
  /** The sum of all spans, at most `upTo`. */
  readonly amount: bigint;
  /** The end of the last span. */
  readonly upTo: bigint;
}

/** By `ceilingIdOf`. A value is never changed, so keeping it is a copy. */
export type Imports = ReadonlyMap<number, Imported>;

export const NO_IMPORTS: Imports = new Map();

/** Names one ceiling of a set. The id of a shared ceiling is its section's number. */
export function ceilingIdOf(section: number, slot = -1): number {
  return section + (slot + 1) * IDS_PER_SLOT;
}

/** Returns one span for each ceiling, in a fixed order. It is as long as all imports together. */
export function spansOf(imports: Imports): ImportedSpan[] {
  return [...imports]
    .sort(([one], [other]) => one - other)
    .map(([id, { amount, upTo }]) => {
      const slot = id < IDS_PER_SLOT ? undefined : Math.floor(id / IDS_PER_SLOT) - 1;
      return { section: id % IDS_PER_SLOT, slot, from: upTo - amount, to: upTo };
    });
}

/** How much of a ceiling comes from imports. An own ceiling began at the shared one, so it inherits those imports. */
export function importedInto(
  imports: ReadonlyMap<number, Pick<Imported, 'amount'>>,
  section: number,
  slot?: number,
): bigint {
  const own = slot === undefined ? undefined : imports.get(ceilingIdOf(section, slot));
  return (imports.get(section)?.amount ?? 0n) + (own?.amount ?? 0n);
}

/** Adds spans as far as the ceilings have really grown. A number counts only once, so a retry is harmless. */
export function withSpans(before: Imports, spans: readonly ImportedSpan[], sections: readonly Ceilings[]): Imports {
  const imports = new Map(before);
  const isOwn = ({ section, slot }: ImportedSpan): boolean =>
    sections[section]?.ceilings?.some((own) => own.slot === slot) === true;
  // The imports of folded ceilings are forgotten, which bounds the map and only makes a bump larger.
  for (const span of spansOf(before))
    if (span.slot !== undefined && !isOwn(span)) imports.delete(ceilingIdOf(span.section, span.slot));
  for (const span of spans) {
    const section = sections[span.section];
    if (section === undefined) continue;
    const id = ceilingIdOf(span.section, isOwn(span) ? span.slot : undefined);
    const { amount = 0n, upTo = 0n } = imports.get(id) ?? {};
    const ceiling = ceilingOf(section, span.slot);
    const start = span.from > upTo ? span.from : upTo;
    const end = span.to < ceiling ? span.to : ceiling;
    if (end > start) imports.set(id, { amount: amount + end - start, upTo: end });
  }
  return imports;
}
