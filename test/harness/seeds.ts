/** The release and the mutants set this variable. */
export const ALL_SEEDS_VARIABLE = 'SEQSVR_ALL_SEEDS';

/** Returns how many of a test's seeds to run: all in a release, and otherwise an eighth, which keeps the gate short. */
export function seedCountOf(allCount: number): number {
  return process.env[ALL_SEEDS_VARIABLE] === undefined ? Math.ceil(allCount / 8) : allCount;
}
