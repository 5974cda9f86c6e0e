import { ArbiterTerm } from '../../src/arbiter/leader-term.ts';
import type { Clock } from '../../src/base/clock.ts';
import { arbiterPortOf } from '../../src/daemon/arbiter.ts';
import type { StoreNode } from '../../src/store/node.ts';
import type { Command } from '../../src/store/state/command.ts';
import { TICK_MS } from './bounds.ts';
import { Memo } from './interner.ts';
import type { Mutant } from './mutants.ts';
import { TAKER, viewOf } from './spoilt-store.ts';
import { incarnationOf, type Stores } from './store-values.ts';

/** A decision of the arbiter to take sections from runs whose leases have certainly expired. */
export interface Takeover {
  readonly sections: readonly number[];
  /** The runs whose renewals the leader does not answer until the decision is committed or rejected. */
  readonly disowned: readonly number[];
}

/** The leader's input for a takeover decision. Ages are in ticks of its own clock. */
export interface LeaderView {
  readonly store: number;
  readonly term: number;
  /** How long the leader has waited for each run. */
  readonly waitAges: readonly number[];
}

/** The current time. It is large enough that the clock's zero lies long before any renewal in the model. */
const NOW_MS = 1_000_000;

/**
 * Asks the REAL arbiter for its decision. An ArbiterTerm is given each run's last renewal at the time when it happened,
 * and is then woken at the current time. Only its port to the Raft log is replaced, by a stub that records the proposed
 * entry and never reports an outcome.
 */
export class Takeovers {
  readonly #stores: Stores;
  readonly #mutant: Mutant | undefined;
  readonly #known = new Memo<Takeover | undefined>();

  constructor(stores: Stores, mutant?: Mutant) {
    this.#stores = stores;
    this.#mutant = mutant;
  }

  of(view: LeaderView): Takeover | undefined {
    return this.#known.get(`${view.store} ${view.waitAges.join()}`, () => this.#ask(view));
  }

  #ask({ store, term, waitAges }: LeaderView): Takeover | undefined {
    let nowMs = NOW_MS - Math.max(...waitAges) * TICK_MS;
    let isAsked = false;
    let proposed: Command | undefined;
    const clock: Clock = {
      nowMs: () => nowMs,
      now: () => ({ monoMs: nowMs, wallMs: nowMs, uptimeMs: nowMs }),
      wallMs: () => 0,
      after: () => () => undefined,
      defer: () => undefined,
    };
    const state = viewOf(this.#mutant, this.#stores, store);
    const node = {
      state,
      raft: { term },
      get isLeading(): boolean {
        return isAsked;
      },
      propose: (command: Command) => {
        proposed ??= command;
        return new Promise(() => undefined);
      },
    };
    const onFatal = (error: unknown): never => {
      throw error;
    };
    const reign = new ArbiterTerm({ port: arbiterPortOf(node as unknown as StoreNode, clock), clock, onFatal });
    const times = waitAges.map((age, run) => ({ age, run })).sort((one, other) => other.age - one.age);
    for (const { age, run } of times) {
      nowMs = NOW_MS - age * TICK_MS;
      reign.recordRenewal(incarnationOf(run), [], 0n);
    }
    nowMs = NOW_MS;
    reign.recordRenewal(TAKER.incarnation, [], 0n);
    isAsked = true;
    reign.wake();
    return proposed?.type === 'assign'
      ? takeoverOf(proposed, { reign, waitAges, stores: this.#stores, store })
      : undefined;
  }
}

function takeoverOf(
  { runs }: Extract<Command, { type: 'assign' }>,
  {
    reign,
    waitAges,
    stores,
    store,
  }: {
    readonly reign: ArbiterTerm;
    readonly waitAges: readonly number[];
    readonly stores: Stores;
    readonly store: number;
  },
): Takeover {
  const all = runs.flatMap(({ firstSection, sectionCount }) =>
    Array.from({ length: sectionCount }, (_, at) => firstSection + at),
  );
  const { sections } = stores.valueOf(store);
  return {
    // Unowned sections need no lease wait, so a separate step assigns them.
    sections: all.filter((section) => sections[section]?.owner !== -1),
    disowned: waitAges.flatMap((_, run) => (reign.mayRenew(incarnationOf(run)) ? [] : [run])),
  };
}
