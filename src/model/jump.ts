import { formatAge } from '../base/duration.ts';

/** The least numbers that old data jumps for each second of its age, unless the config sets another rate. */
export const DEFAULT_JUMP_RATE = 1_000;

/** A larger jump or bump would only waste the 2^63 available numbers. */
export const BUMP_MAX = 2n ** 48n;

/** A year at this rate stays below BUMP_MAX. */
export const JUMP_RATE_MAX = 1_000_000;

export const JUMP_ADVICE = "check the leader's clock, and then run 'seqctl cluster jump'";

/** Why the cluster does not serve, for callers and operators. */
export function waitingJumpText({ ageMs, bump }: { readonly ageMs: number | bigint; readonly bump: bigint }): string {
  return (
    `the data is ${formatAge(Number(ageMs))} old and may be a copy, so every counter must jump by ${bump}, ` +
    `which takes some past 2^31: ${JUMP_ADVICE}`
  );
}
