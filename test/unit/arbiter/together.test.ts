import { expect } from 'chai';
import type { Candidate, OwnedRange } from '../../../src/arbiter/cluster-view.ts';
import { nextStep, planForcedRebalance, planRebalance } from '../../../src/arbiter/planner.ts';
import { DEFAULT_POLICY, type Policy } from '../../../src/model/policy.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import { candidate, type Given, ownedRanges, plannerInputOf, showMoves } from './fixture.ts';

const [A, B, C] = [candidate('a'), candidate('b'), candidate('c')];
const [a, b, c] = [A.incarnation, B.incarnation, C.incarnation];
const SECTIONS = 8;
const SEEDS = 60;
const EVENTS = 20;

describe('primary-standby with at most one primary', () => {
  const inputOf = (given: Given) => plannerInputOf({ allocs: [A, B, C], policy: policyOf([B, C]), ...given });
  const gathered = (given: Given): string => showMoves(planRebalance(inputOf(given)).moves);

  it('gathers sections on the primary if it has some, and otherwise on the standby with the most', () => {
    expect(gathered({ held: ownedRanges([1, a], [5, c]) })).to.equal('1+5 a');
    expect(gathered({ held: ownedRanges([1, b], [5, c]) })).to.equal('0+1 c');
  });

  it('returns sections to an idle primary only on request', () => {
    const held = ownedRanges([6, c]);
    expect(gathered({ held })).to.equal('');
    expect(showMoves(planForcedRebalance(inputOf({ held })))).to.equal('0+6 a');
  });

  it('neither moves pinned sections nor gathers others on their owner', () => {
    const held = ownedRanges([5, a], [1, c]).map((owned, at) => ({ ...owned, isPinned: at === 0 }));
    expect(gathered({ held })).to.equal('');
  });

  it('does not gather sections while a second primary has exited but is still registered', () => {
    expect(gathered({ held: ownedRanges([3, a], [3, c]), exited: [candidate('d').id] })).to.equal('');
  });

  for (const standbys of [
    [B, C],
    [A, B, C],
  ]) {
    it(`ends with one owner after random crashes, restarts and replacements, with ${standbys.length} standbys`, () => {
      for (let seed = 0; seed < SEEDS; seed += 1) {
        const random = new SeededRandom(seed);
        const cluster = new ModelCluster(random, standbys);
        for (let event = 0; event < EVENTS; event += 1) {
          cluster.disturb();
          for (let steps = random.below(3); steps > 0; steps -= 1) cluster.step();
          if (event % 5 !== 4) continue;
          cluster.settle();
          expect(cluster.ownerStates, `seed ${seed}, event ${event}`).to.deep.equal(['live']);
        }
      }
    });
  }
});

function policyOf(standbys: readonly Candidate[]): Policy {
  return { ...DEFAULT_POLICY, placement: 'primary-standby', standbys: standbys.map(({ id }) => id) };
}

type Machine = Candidate & { state: 'live' | 'draining' | 'down'; isStandby: boolean };

/** Three machines on which decisions and handoffs take effect only in part before the next fault. */
class ModelCluster {
  readonly #random: SeededRandom;
  readonly #machines: Machine[];
  #sections = ownedRanges(...Array.from({ length: SECTIONS }, () => [1, undefined] as const));
  #run = 1;

  constructor(random: SeededRandom, standbys: readonly Candidate[]) {
    this.#random = random;
    this.#machines = [A, B, C].map((one) => ({ ...one, state: 'live', isStandby: standbys.includes(one) }));
  }

  get ownerStates(): (string | undefined)[] {
    const owners = new Set(this.#sections.map(({ ownerIncarnation }) => ownerIncarnation));
    return [...owners].map((owner) => this.#running(owner)?.state);
  }

  disturb(): void {
    const machine = this.#random.pick(this.#machines);
    const event = this.#random.pick(['crash', 'drain', 'stop', 'restart', 'restart', 'replace']);
    if (event === 'stop') {
      const released = { ownerId: undefined, ownerIncarnation: undefined, next: undefined, counterHolder: machine.id };
      this.#sections = this.#sections.map((one) => (one.ownerId === machine.id ? { ...one, ...released } : one));
    }
    if (event === 'crash' || event === 'stop') machine.state = 'down';
    if (event === 'drain' && machine.state === 'live') machine.state = 'draining';
    if (event === 'restart') this.#start(machine, machine.id);
    if (event === 'replace') {
      this.#start(machine, `${this.#random.pick(['a', 'z'])}${this.#run}`);
      // The arbiter sees the new machine before the policy names it.
      machine.isStandby = false;
      this.step();
      machine.isStandby = true;
    }
  }

  /** Restarts what is down, and fails unless the arbiter comes to rest. */
  settle(): void {
    for (const machine of this.#machines) if (machine.state !== 'live') this.#start(machine, machine.id);
    for (let steps = 0; steps < 4; steps += 1) this.step(1);
    expect(this.step(1)).to.equal('none');
  }

  /** Applies the next decision and the planned handoffs, to each section with the chance `share`. */
  step(share = 0.6): string {
    const machines = this.#machines.toSorted((one, other) => one.id.localeCompare(other.id));
    const named = this.#sections.flatMap(({ ownerIncarnation, next }) => [ownerIncarnation, next]);
    const input = plannerInputOf({
      held: this.#sections,
      firstKeySection: SECTIONS - 2,
      policy: policyOf(machines.filter(({ isStandby }) => isStandby)),
      allocs: machines.filter(({ state }) => state !== 'draining'),
      draining: machines.filter(({ state }) => state === 'draining'),
      live: machines.filter(({ state }) => state !== 'down').map(({ incarnation }) => incarnation),
      expired: named.flatMap((run) => (run === undefined || this.#running(run) ? [] : run)),
    });
    const { step } = nextStep(input, { isQuiet: true, isStuck: false });
    const moves = step.kind === 'none' ? [] : step.moves;
    this.#sections = this.#sections.map((owned, at) => {
      if (!this.#random.chance(share)) return owned;
      const to = moves.find((move) => at >= move.firstSection && at < move.firstSection + move.sectionCount)?.to;
      if (to !== undefined) return step.kind === 'assign' ? granted(owned, to) : { ...owned, next: to.incarnation };
      const successor = this.#running(owned.ownerIncarnation) && this.#running(owned.next);
      return successor === undefined ? owned : granted(owned, successor);
    });
    return step.kind;
  }

  #running(run: string | undefined): Machine | undefined {
    return this.#machines.find(({ incarnation, state }) => incarnation === run && state !== 'down');
  }

  #start(machine: Machine, name: string): void {
    this.#run += 1;
    Object.assign(machine, candidate(name, this.#run), { state: 'live' });
  }
}

function granted(owned: OwnedRange, { id, incarnation }: Candidate): OwnedRange {
  return { ...owned, ownerId: id, ownerIncarnation: incarnation, next: undefined, counterHolder: undefined };
}
