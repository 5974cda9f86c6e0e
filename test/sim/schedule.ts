import { SeededRandom } from '../harness/seeded-random.ts';
import { type Fault, MISTAKES } from './fault-kinds.ts';
import type { SimOptions } from './options.ts';

/** The mean time between two faults of writers and readers. */
const APP_FAULT_EVERY_MS = 6_000;

/** Draws the faults of a run in time order. Each has its own random seed. */
export function drawSchedule(options: SimOptions): readonly Fault[] {
  const ofApps = {
    ...options,
    seed: options.seed ^ 0xa990000,
    faults: options.sync?.faults ?? [],
    faultEveryMs: APP_FAULT_EVERY_MS,
  };
  const { faults = [], everyMs = 0 } = options.sync?.moves ?? {};
  const moves = { ...options, seed: options.seed ^ 0x30fe000, faults, faultEveryMs: everyMs };
  return [...drawFaults(options), ...drawFaults(ofApps), ...drawFaults(moves), ...drawMistakes(options)].sort(
    (one, other) => one.atMs - other.atMs,
  );
}

/** Each mistake waits until the one before it is repaired, so only their order matters. */
function drawMistakes({ seed, mistakes }: SimOptions): readonly Fault[] {
  const random = new SeededRandom(seed ^ 0x3157a6e);
  return Array.from({ length: mistakes?.count ?? 0 }, () => ({
    atMs: 0,
    kind: random.pick(MISTAKES),
    dice: random.below(2 ** 31),
  }));
}

function drawFaults(options: SimOptions): readonly Fault[] {
  const random = new SeededRandom(options.seed ^ 0xfa17);
  const faults: Fault[] = [];
  if (options.faults.length === 0) return faults;
  for (let atMs = 0; ;) {
    atMs += -Math.log(1 - random.below(1_000_000) / 1_000_000) * options.faultEveryMs;
    if (atMs > options.safetyMs) return faults;
    faults.push({ atMs: Math.floor(atMs), kind: random.pick(options.faults), dice: random.below(2 ** 31) });
  }
}
