import { invalid, show } from '../base/errors.ts';
import { type AllocId, parseAllocId } from './ids.ts';

/**
 * - `balanced`: every AllocSvr serves its share, as in the second design of WeChat's seqsvr.
 * - `primary-standby`: standbys idle until a primary fails, then take over all its sections, as in its first design.
 */
const PLACEMENTS = ['balanced', 'primary-standby'] as const;
export type Placement = (typeof PLACEMENTS)[number];

/** How the arbiter places sections, and when it must not move them. The policy is committed in the Raft log. */
export interface Policy {
  readonly placement: Placement;
  /** AllocSvrs that idle until they are needed; empty unless primary-standby. */
  readonly standbys: readonly AllocId[];
  /** If true, the arbiter makes no automatic moves, not even for failover. */
  readonly isPaused: boolean;
  /** The maximum number of sections in planned moves at one time. */
  readonly movesInFlightMax: number;
  /** No section moves while more than this percentage of AllocSvrs is unresponsive. 100 disables the guard. */
  readonly silentShareMaxPercent: number;
}

export const DEFAULT_POLICY: Policy = {
  placement: 'balanced',
  standbys: [],
  isPaused: false,
  movesInFlightMax: 256,
  silentShareMaxPercent: 50,
};

export const STANDBYS_MAX = 1_000;
const MOVES_IN_FLIGHT_LIMIT = 20_000;

/** Throws INVALID_ARGUMENT if the policy is invalid. */
export function parsePolicy(raw: {
  readonly placement: string;
  readonly standbys: readonly string[];
  readonly isPaused: boolean;
  readonly movesInFlightMax: number;
  readonly silentShareMaxPercent: number;
}): Policy {
  const placement = PLACEMENTS.find((known) => known === raw.placement);
  if (placement === undefined)
    throw invalid(`placement must be one of ${PLACEMENTS.join(', ')}, got ${show(raw.placement)}`);
  const standbys = [...new Set(raw.standbys.map(parseAllocId))].sort();
  if (placement === 'primary-standby' ? standbys.length === 0 : standbys.length > 0)
    throw invalid(
      'primary-standby needs at least one standby, ' +
        `and other placements allow none, got ${standbys.length} with ${placement}`,
    );
  if (standbys.length > STANDBYS_MAX) throw invalid(`standbys must be at most ${STANDBYS_MAX}, got ${standbys.length}`);
  return {
    placement,
    standbys,
    isPaused: raw.isPaused,
    movesInFlightMax: checkInteger('movesInFlightMax', raw.movesInFlightMax, 1, MOVES_IN_FLIGHT_LIMIT),
    silentShareMaxPercent: checkInteger('silentShareMaxPercent', raw.silentShareMaxPercent, 1, 100),
  };
}

function checkInteger(what: string, value: number, min: number, max: number): number {
  if (!Number.isInteger(value) || value < min || value > max)
    throw invalid(`${what} must be a whole number in [${min}, ${max}], got ${show(value)}`);
  return value;
}
