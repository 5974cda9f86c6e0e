import { unreachable } from '../../../src/base/assert.ts';
import type { Call, Model } from './model.ts';
import { search, type Verdict } from './search.ts';

/**
 * The committed record of one section. An epoch has one owner, so it also stands for the owner and its incarnation.
 * `isOwned` is false before the first grant and after a release.
 */
export interface SectionRecord {
  readonly epoch: number;
  readonly base: bigint;
  readonly maxSeq: bigint;
  readonly isOwned: boolean;
}

export type SectionInput =
  | { readonly type: 'read' }
  | { readonly type: 'raise'; readonly epoch: number; readonly to: bigint }
  | { readonly type: 'release'; readonly epoch: number; readonly trueMax: bigint }
  /** Only the arbiter grants, so no caller can record this call. withGrants() adds it to a history. */
  | { readonly type: 'grant'; readonly epoch: number; readonly raiseBy: bigint };

/** `refused` is the state machine's refusal. A call that fails definitely for another reason is not recorded. */
export type SectionOutput =
  | { readonly type: 'record'; readonly record: SectionRecord }
  | { readonly type: 'raised'; readonly maxSeq: bigint }
  | { readonly type: 'done' }
  | { readonly type: 'refused' };

export type SectionCall = Call<SectionInput, SectionOutput>;

/** The record of a section that has never had an owner. */
const NEW_SECTION: SectionRecord = { epoch: 0, base: 0n, maxSeq: 0n, isOwned: false };

/** Models the raises, releases, grants and reads of one section. The state is the record as text. */
export function sectionRecord(initial: SectionRecord): Model<string, SectionInput, SectionOutput> {
  return {
    initial: textOf(initial),
    isReadOnly: (input, output) => input.type === 'read' || output.type === 'refused',
    step(state, input, output) {
      const before = recordOf(state);
      if (input.type === 'read')
        return output === undefined || (output.type === 'record' && textOf(output.record) === state)
          ? state
          : undefined;
      const after = applied(before, input);
      if (after === undefined) return output === undefined || output.type === 'refused' ? state : undefined;
      if (output?.type === 'refused' || output?.type === 'record') return undefined;
      if (output?.type === 'raised' && (input.type !== 'raise' || output.maxSeq !== after.maxSeq)) return undefined;
      return textOf(after);
    },
  };
}

/**
 * Adds a grant for each epoch up to the highest that was read. A grant has an unknown outcome, and begins with the last
 * call that saw an earlier epoch, because it cannot have taken effect before that call.
 */
function withGrants(calls: readonly SectionCall[], raiseBy: bigint): SectionCall[] {
  const lastSeenAt: (number | undefined)[] = [];
  for (const call of calls) {
    const epoch = epochSeenBy(call);
    if (epoch !== undefined) lastSeenAt[epoch] = Math.max(lastSeenAt[epoch] ?? 0, call.invokedAt);
  }
  const grants: SectionCall[] = [];
  for (let epoch = 1, invokedAt = 0; epoch < lastSeenAt.length; epoch += 1) {
    invokedAt = Math.max(invokedAt, lastSeenAt[epoch - 1] ?? 0);
    grants.push({ input: { type: 'grant', epoch, raiseBy }, output: undefined, invokedAt, returnedAt: invokedAt });
  }
  return [...calls, ...grants];
}

/**
 * Checks the history of a new section. An outage leaves many calls with unknown outcomes, and each one doubles the
 * search. They need not have happened, so it first looks for an order without those whose value no answer shows.
 */
export function checkSection(
  calls: readonly SectionCall[],
  raiseBy: bigint,
): { calls: SectionCall[]; verdict: Verdict } {
  const check = (chosen: readonly SectionCall[]) => {
    const all = withGrants(chosen, raiseBy);
    return { calls: all, verdict: search(sectionRecord(NEW_SECTION), all) };
  };
  const seen = new Set(calls.flatMap(valuesSeenBy));
  const isLikely = ({ input, output }: SectionCall): boolean =>
    output !== undefined ||
    (input.type === 'raise' && seen.has(input.to)) ||
    (input.type === 'release' && seen.has(input.trueMax));
  const likely = check(calls.filter(isLikely));
  return likely.verdict.type === 'ok' ? likely : check(calls);
}

function valuesSeenBy({ output }: SectionCall): bigint[] {
  if (output?.type === 'record') return [output.record.base, output.record.maxSeq];
  return output?.type === 'raised' ? [output.maxSeq] : [];
}

function epochSeenBy({ input, output }: SectionCall): number | undefined {
  if (output === undefined || output.type === 'refused') return undefined;
  if (output.type === 'record') return output.record.epoch;
  return input.type === 'read' ? undefined : input.epoch;
}

/** Returns undefined if the state machine must refuse the call. */
function applied(
  before: SectionRecord,
  input: Exclude<SectionInput, { readonly type: 'read' }>,
): SectionRecord | undefined {
  const { epoch, base, maxSeq, isOwned } = before;
  switch (input.type) {
    case 'raise':
      return isOwned && input.epoch === epoch
        ? { ...before, maxSeq: input.to > maxSeq ? input.to : maxSeq }
        : undefined;
    case 'release': {
      const isFitting = isOwned && input.epoch === epoch && base <= input.trueMax && input.trueMax <= maxSeq;
      return isFitting ? { epoch, base: input.trueMax, maxSeq: input.trueMax, isOwned: false } : undefined;
    }
    case 'grant':
      return input.epoch === epoch + 1
        ? { epoch: input.epoch, base: maxSeq, maxSeq: maxSeq + input.raiseBy, isOwned: true }
        : undefined;
    default:
      return unreachable(input);
  }
}

function textOf({ epoch, base, maxSeq, isOwned }: SectionRecord): string {
  return `${epoch} ${base} ${maxSeq} ${isOwned ? 'owned' : 'released'}`;
}

function recordOf(state: string): SectionRecord {
  const [epoch = '', base = '', maxSeq = '', owned] = state.split(' ');
  return { epoch: Number(epoch), base: BigInt(base), maxSeq: BigInt(maxSeq), isOwned: owned === 'owned' };
}
