import type { State } from './layout.ts';
import { leaderSteps, processSteps } from './leader-steps.ts';
import { renewalSteps } from './renewal-steps.ts';
import { sectionSteps } from './section-steps.ts';
import { settingsSteps } from './settings-steps.ts';
import { timeSteps } from './time-steps.ts';
import type { Emit, World } from './world.ts';

/**
 * Emits every possible next step. If a step breaks an invariant, throws a Violation or the product's assertion error.
 */
export function stepsFrom(world: World, state: State, emit: Emit): void {
  timeSteps(world, state, emit);
  leaderSteps(world, state, emit);
  settingsSteps(world, state, emit);
  processSteps(world, state, emit);
  for (let run = 0; run < world.at.runCount; run += 1) {
    renewalSteps(world, state, run, emit);
    sectionSteps(world, state, run, emit);
  }
}
