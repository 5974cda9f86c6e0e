import { bareHostOf } from '../model/address.ts';
import type { Incarnation } from '../model/ids.ts';
import type { ProbeReport, RenewalOrders } from '../model/probes.ts';
import type { Candidate } from './cluster-view.ts';
import { detectMassFailure } from './liveness.ts';
import { eligibleTargets, type PlannerInput } from './planner-input.ts';

const PROBERS_MAX = 2;
/** How long all probes of an AllocSvr must fail, and how long an owner must also receive no calls. */
export const UNREACHABLE_AFTER_MS = 5_000;
/** An AllocSvr gets no sections until it has been reachable for this long. */
export const AVOIDED_FOR_MS = 60_000;

interface ProbedAlloc {
  readonly address: string;
  readonly probers: readonly Incarnation[];
}

/**
 * Finds AllocSvrs that renew their leases but accept no connections, and presents them to the planner as draining.
 * Whatever is unknown moves nothing. The class reads no clock; the caller passes the time.
 */
export class ProbeTracker {
  readonly #reports = new Map<Incarnation, ProbeReport & { readonly calledAtMs: number }>();
  readonly #avoidedUntilMs = new Map<Incarnation, number>();
  #probed = new Map<Incarnation, ProbedAlloc>();
  /** The membership from which `#probed` was computed. */
  #members = '';
  /** The one unreachable owner whose sections are being moved. */
  #evicted: Incarnation | undefined;
  #releasing: ReadonlySet<Incarnation> = new Set();

  /** Records the report of a renewal, and returns the orders for its reply. */
  exchange(incarnation: Incarnation, report: ProbeReport, nowMs: number): RenewalOrders {
    const last = this.#reports.get(incarnation);
    const calledAtMs = last?.callCount === report.callCount ? last.calledAtMs : nowMs;
    this.#reports.set(incarnation, { ...report, calledAtMs });
    const targets = [...this.#probed.values()].filter(({ probers }) => probers.includes(incarnation));
    return { probeAddresses: targets.map(({ address }) => address), mustRelease: this.#releasing.has(incarnation) };
  }

  /** Whether all probers of the AllocSvr have once reached it, and have failed for `forMs`. */
  isUnreachable(incarnation: Incarnation, forMs = UNREACHABLE_AFTER_MS): boolean {
    const results = this.#resultsOf(incarnation);
    return results.length > 0 && results.every((failingMs = 0) => failingMs >= forMs);
  }

  /** Evaluates the reports, and returns the input in which the AllocSvrs that must own nothing are draining. */
  apply(input: PlannerInput, nowMs: number): PlannerInput {
    this.#assignProbers(input);
    for (const incarnation of this.#reports.keys()) {
      if (!this.#probed.has(incarnation)) this.#reports.delete(incarnation);
      else if (this.isUnreachable(incarnation)) this.#avoidedUntilMs.set(incarnation, nowMs + AVOIDED_FOR_MS);
    }
    for (const [incarnation, untilMs] of this.#avoidedUntilMs)
      if (nowMs >= untilMs) this.#avoidedUntilMs.delete(incarnation);
    const adjusted = this.#withoutAvoided(input, nowMs);
    this.#evicted = adjusted.eviction?.owner;
    this.#releasing = releasingIn(adjusted);
    return adjusted;
  }

  #withoutAvoided(input: PlannerInput, nowMs: number): PlannerInput {
    if (this.#avoidedUntilMs.size === 0) return input;
    const { view } = input;
    const eligible = eligibleTargets(input).map(({ incarnation }) => incarnation);
    const reached = eligible.filter((incarnation) => this.#resultsOf(incarnation).includes(0));
    const isPreferred = (incarnation: Incarnation): boolean => !this.#avoidedUntilMs.has(incarnation);
    const owners = new Set(view.ownedRanges.map(({ ownerIncarnation }) => ownerIncarnation));
    const due = eligible.filter((incarnation) => owners.has(incarnation) && this.#isCutOff(incarnation, nowMs));
    const mayEvict = reached.length > 0 && !view.policy.isPaused && detectMassFailure(input) === undefined;
    const owner = mayEvict ? (due.find((incarnation) => incarnation === this.#evicted) ?? due[0]) : undefined;
    // An AllocSvr that has recovered only recently is better than none.
    const choices = owner === undefined ? eligible : reached;
    const successors = new Set(choices.some(isPreferred) ? choices.filter(isPreferred) : choices);
    const isAvoided = ({ incarnation }: Candidate): boolean =>
      incarnation === owner || !(isPreferred(incarnation) || owners.has(incarnation) || successors.has(incarnation));
    const allocs = view.allocs.filter((alloc) => !isAvoided(alloc));
    const draining = [...view.draining, ...view.allocs.filter(isAvoided)];
    return { ...input, view: { ...view, allocs, draining }, eviction: owner && { owner, successors } };
  }

  /** An owner that still receives calls is reachable for its callers, whatever its peers find. */
  #isCutOff(incarnation: Incarnation, nowMs: number): boolean {
    const calledAtMs = this.#reports.get(incarnation)?.calledAtMs ?? nowMs;
    return nowMs - calledAtMs >= UNREACHABLE_AFTER_MS && this.isUnreachable(incarnation);
  }

  /** For each prober of the AllocSvr, how long it has failed in ms, or `undefined` if that is unknown. */
  #resultsOf(incarnation: Incarnation): readonly (number | undefined)[] {
    const { address, probers = [] } = this.#probed.get(incarnation) ?? {};
    return probers.map(
      (prober) => this.#reports.get(prober)?.results.find((result) => result.address === address)?.failingMs,
    );
  }

  /** AllocSvrs that a new leader has not heard yet count too, so that an election changes no prober. */
  #assignProbers({ view, live, silent }: PlannerInput): void {
    const members = [...(view.addresses ?? [])].filter(([member]) => live.has(member) || !silent.has(member));
    const key = members.join();
    if (key === this.#members) return;
    this.#members = key;
    this.#probed = new Map();
    const hosts = new Map(members.map(([member, address]) => [member, bareHostOf(address)]));
    for (const [index, [member, address]] of members.entries()) {
      const host = bareHostOf(address);
      const others = [...hosts.keys()].filter((other) => other !== member);
      // A firewall rarely blocks the processes of its own machine.
      const remote = others.filter((other) => hosts.get(other) !== host);
      const choices = remote.length > 0 ? remote : others;
      const probers = choices.filter((_, at) => (at + index) % choices.length < PROBERS_MAX);
      this.#probed.set(member, { address, probers });
    }
  }
}

/** The draining owners whose planned moves all have a successor that is renewing on time. */
function releasingIn({ view, live, silent }: PlannerInput): ReadonlySet<Incarnation> {
  const ready = new Set(
    view.allocs.map(({ incarnation }) => incarnation).filter((target) => live.has(target) && !silent.has(target)),
  );
  const isReleasing = (owner: Incarnation): boolean => {
    const targets = view.ownedRanges.flatMap(
      ({ ownerIncarnation, next }) => (ownerIncarnation === owner && next) || [],
    );
    return targets.length > 0 && targets.every((target) => ready.has(target));
  };
  return new Set(view.draining.map(({ incarnation }) => incarnation).filter(isReleasing));
}
