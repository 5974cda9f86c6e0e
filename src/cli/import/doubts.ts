import { invalid } from '../../base/errors.ts';

/** The signs that a counter could stay too low, with the remedy and the claim that `--accept` makes. */
const DOUBTS = {
  'row-count': {
    remedy: 'export it without a limit, with a column expected_rows that holds the number of rows',
    claim: 'no row is missing',
  },
  'table-end': { remedy: 'export it again, including its last line', claim: 'no row is missing' },
  title: { remedy: 'export the whole table again without it', claim: 'it is only a title' },
  'new-names': { remedy: 'use that to keep the names', claim: 'all callers will use the new names' },
} as const;

export type Doubt = keyof typeof DOUBTS;
export const DOUBT_NAMES = Object.keys(DOUBTS) as Doubt[];

/** What becomes of the findings of an import. */
export interface DoubtPolicy {
  /** The values of --accept. */
  readonly accepted?: readonly Doubt[] | undefined;
  readonly onWarning?: ((warning: string) => void) | undefined;
}

/** Throws INVALID_ARGUMENT, unless the operator has accepted this doubt. It is then only a warning. */
export function raiseDoubt(doubt: Doubt, finding: string, { accepted = [], onWarning }: DoubtPolicy): void {
  const { remedy, claim } = DOUBTS[doubt];
  if (!accepted.includes(doubt)) throw invalid(`${finding}: ${remedy}, or add --accept ${doubt} if ${claim}`);
  onWarning?.(finding);
}
