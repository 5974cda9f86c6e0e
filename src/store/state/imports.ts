/** The cluster level from which imports are recorded. */
export const IMPORTS_LEVEL = 3;
/** The maximum spans in one command. */
export const SPANS_MAX = 1_000;

/** An import lifted a section's maxSeq from `from` to at least `to`. */
export interface ImportedSpan {
  readonly section: number;
  readonly from: bigint;
  readonly to: bigint;
}

/** The part of a section's maxSeq that is known to come from imports, and not from traffic. */
export interface Imported {
  /** The sum of all spans, at most `upTo`. */
  readonly amount: bigint;
  /** The end of the last span. */
  readonly upTo: bigint;
}

/** By section number. A value is never changed, so keeping it is a copy. */
export type Imports = ReadonlyMap<number, Imported>;

export const NO_IMPORTS: Imports = new Map();

/** Adds spans as far as the sections have really grown. A number counts only once, so a retry is harmless. */
export function withSpans(before: Imports, spans: readonly ImportedSpan[], sections: readonly { readonly maxSeq: bigint }[]): Imports {
  const imports = new Map(before);
  for (const { section, from, to } of spans) {
    const { amount = 0n, upTo = 0n } = imports.get(section) ?? {};
    const maxSeq = sections[section]?.maxSeq ?? 0n;
    const start = from > upTo ? from : upTo;
    const end = to < maxSeq ? to : maxSeq;
    if (end > start) imports.set(section, { amount: amount + end - start, upTo: end });
  }
  return imports;
}
