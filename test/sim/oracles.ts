import { ceilingOf, type Ceilings, highestOf, slotsOf } from '../../src/model/ceilings.ts';
import type { SectionId, Seq } from '../../src/model/ids.ts';
import { isNewer, type Version } from '../../src/model/version.ts';
import type { StoreNode } from '../../src/store/node.ts';
import { checkInvariants, type RaftView, viewOf } from '../harness/fixtures/raft-invariants.ts';
import type { AllocHost } from './alloc-host.ts';
import type { SimProcess } from './process.ts';
import type { StoreHost } from './store-host.ts';

/** The AllocSvrs' state is checked only once in this many events. Each of their replies is checked separately. */
const ALLOCS_EVERY_EVENTS = 25;

/**
 * The kinds of violation, which cover the externally visible invariants of ARCHITECTURE.md. Uniqueness and order
 * (invariants 0 and 1) are checked when calls return.
 */
export type ViolationKind =
  | 'uniqueness'
  | 'order'
  | 'current'
  | 'reading'
  | 'ceiling'
  | 'twoOwners'
  | 'wentBack'
  | 'raft'
  | 'stateHash'
  | 'lost'
  | 'stranger'
  | 'rejected'
  | 'stuck'
  | 'bug';

export interface Violation {
  readonly kind: ViolationKind;
  readonly why: string;
  readonly atMs: number;
}

interface Seen {
  readonly process: SimProcess;
  readonly view: RaftView;
}

interface Committed extends Ceilings {
  readonly epoch: number;
  readonly base: bigint;
  /** The highest maxSeq of the epoch. It is kept separately because a release lowers maxSeq. */
  readonly highest: Seq;
}

/** Checks the invariants after each event, by comparing every node's state with everything committed so far. */
export class Oracles {
  readonly #stores: () => readonly StoreHost[];
  readonly #allocs: () => readonly AllocHost[];
  readonly #report: (kind: ViolationKind, why: string) => void;
  readonly #holdsLeases: boolean;
  readonly #reached: ((situation: string) => void) | undefined;
  readonly #seen = new Map<string, Seen>();
  /** Term of each committed entry, by index. */
  readonly #terms = new Map<number, number>();
  readonly #leaders = new Map<number, number>();
  readonly #hashes = new Map<number, string>();
  /** The highest index that any store has applied. The version and the sections below are as of that index. */
  #appliedIndex = 0;
  #version: Version | undefined;
  #sections: readonly Committed[] = [];
  #eventCount = 0;

  constructor(options: {
    readonly stores: () => readonly StoreHost[];
    readonly allocs: () => readonly AllocHost[];
    readonly report: (kind: ViolationKind, why: string) => void;
    /** Clock rates stay within the bound that leases allow for. */
    readonly holdsLeases: boolean;
    readonly reached?: (situation: string) => void;
  }) {
    this.#reached = options.reached;
    this.#stores = options.stores;
    this.#allocs = options.allocs;
    this.#report = options.report;
    this.#holdsLeases = options.holdsLeases;
  }

  /**
   * Checks the store on the host `touched`, because only the host of the last event can have changed. If it is
   * undefined, checks all stores.
   */
  check(touched: string | undefined): void {
    for (const host of this.#stores()) {
      if (touched !== undefined && host.name !== touched) continue;
      const { node, process } = host;
      if (node !== undefined && process !== undefined) this.#checkStore(host, node, process);
    }
    if (this.#eventCount++ % ALLOCS_EVERY_EVENTS === 0) this.checkAllocs();
  }

  checkAllocs(): void {
    const holders = new Map<SectionId, string>();
    for (const host of this.#allocs()) {
      const { node } = host;
      if (node === undefined) continue;
      // Calling isServingAt() here would make the node check its clocks, and hide a failure to do so by itself.
      const isServing = node.leaseLeftMsAt(host.machine.now()) > 0;
      for (const allocator of node.opened) {
        const { section, epoch, maxSeq, trueMax, sharedMax, highestCeiling } = allocator;
        if (sharedMax > maxSeq || trueMax > highestCeiling)
          this.#report(
            'ceiling',
            `${host.name}: section ${section} handed out ${sharedMax} and ${trueMax}, ` +
              `above ${maxSeq} or ${highestCeiling}`,
          );
        const committed = this.#sections[section];
        if (
          allocator.isOpen &&
          epoch === committed?.epoch &&
          highestCeiling > highestOf(committed.highest, committed.ceilings)
        )
          this.#report(
            'ceiling',
            `${host.name}: section ${section} has an own ceiling ${highestCeiling} that is not committed`,
          );
        // Earlier epochs are not checked. An epoch's last raise may have been committed together with its end, in which
        // case this class never saw that ceiling.
        const isAbove =
          committed === undefined ||
          epoch > committed.epoch ||
          (epoch === committed.epoch && maxSeq > committed.highest);
        if (isAbove)
          this.#report(
            'ceiling',
            `${host.name}: section ${section} has ceiling ${maxSeq} in epoch ${epoch}, ` +
              `committed is ${committed?.highest ?? 'nothing'} in ${committed?.epoch ?? 'none'}`,
          );
        if (allocator.isOpen && epoch === committed?.epoch && trueMax < committed.base)
          this.#report(
            'wentBack',
            `${host.name}: section ${section} stands at ${trueMax} in epoch ${epoch}, below its base ${committed.base}`,
          );
        if (!isServing || !allocator.isOpen) continue;
        const other = holders.get(section);
        if (other !== undefined && this.#holdsLeases)
          this.#report('twoOwners', `section ${section} is served by ${other} and ${host.name}`);
        holders.set(section, host.name);
      }
    }
  }

  #checkStore(host: StoreHost, node: StoreNode, process: SimProcess): void {
    const { raft } = node;
    const { log } = raft;
    const before = this.#seen.get(host.name);
    const last = before?.process === process ? before.view : undefined;
    const isSame =
      last !== undefined &&
      last.term === raft.term &&
      last.commitIndex === log.commitIndex &&
      last.appliedIndex === log.appliedIndex &&
      last.leaderId === raft.leaderId &&
      last.votedFor === raft.votedFor;
    if (raft.role === 'leader') this.#checkLeader(host, raft.term, raft.id);
    if (isSame) return;
    const view = viewOf(raft);
    this.#seen.set(host.name, { process, view });
    try {
      checkInvariants(view, last);
    } catch (error) {
      this.#report('raft', `${host.name}: ${String(error)}`);
    }
    this.#checkCommitted(host, node, last?.commitIndex ?? 0);
    if (view.appliedIndex !== last?.appliedIndex) this.#checkApplied(host, node);
  }

  #checkLeader(host: StoreHost, term: number, id: number): void {
    const other = this.#leaders.get(term);
    if (other !== undefined && other !== id)
      this.#report('raft', `${host.name} leads term ${term}, which node ${other} led`);
    this.#leaders.set(term, id);
  }

  /** Checks what leader completeness and log matching promise: a committed entry never changes on any store. */
  #checkCommitted(host: StoreHost, { raft }: StoreNode, from: number): void {
    const { log } = raft;
    for (let index = Math.max(from, log.firstIndex - 1) + 1; index <= log.commitIndex; index++) {
      const term = log.termAt(index);
      if (term === undefined) continue;
      const known = this.#terms.get(index);
      if (known === undefined) this.#terms.set(index, term);
      else if (known !== term)
        this.#report('lost', `${host.name}: committed entry ${index} is of term ${term}, it was of term ${known}`);
    }
  }

  #checkApplied(host: StoreHost, node: StoreNode): void {
    const { appliedIndex } = node.raft.log;
    const known = this.#hashes.get(appliedIndex);
    const { stateHash } = node;
    if (known === undefined) this.#hashes.set(appliedIndex, stateHash);
    else if (known !== stateHash)
      this.#report(
        'stateHash',
        `${host.name}: another state after entry ${appliedIndex}: ${stateHash}, it was ${known}`,
      );
    if (appliedIndex <= this.#appliedIndex) return;
    this.#appliedIndex = appliedIndex;
    this.#checkProgress(host, node);
  }

  #checkProgress(host: StoreHost, { state }: StoreNode): void {
    if (this.#version !== undefined && isNewer(this.#version, state.version))
      this.#report(
        'wentBack',
        `${host.name}: the routing version is ${state.version.value}, it was ${this.#version.value}`,
      );
    this.#version = state.version;
    this.#sections = state.sections.map(({ epoch, base, maxSeq, ceilings }, section) => {
      const before = this.#sections[section];
      if (before !== undefined && before.ceilings !== ceilings)
        this.#checkOwnCeilings(section, before, { maxSeq, ceilings });
      if (before !== undefined && epoch < before.epoch)
        this.#report('wentBack', `section ${section}: epoch ${epoch} after ${before.epoch}`);
      if (
        before !== undefined &&
        epoch === before.epoch &&
        maxSeq < before.maxSeq &&
        state.sections[section]?.owner !== undefined
      )
        this.#report('wentBack', `section ${section}, epoch ${epoch}: max_seq ${maxSeq} after ${before.maxSeq}`);
      if (base > maxSeq) this.#report('wentBack', `section ${section}: base ${base} above max_seq ${maxSeq}`);
      const highest =
        before !== undefined && before.epoch === epoch && before.highest > maxSeq ? before.highest : maxSeq;
      return { epoch, base, maxSeq, ceilings, highest };
    });
    if (hasEqualCeilings(state.sections)) this.#reached?.('sections.equalCeilings');
  }

  /** Checks that an own ceiling never decreases. It may disappear only if maxSeq covers it. */
  #checkOwnCeilings(section: number, before: Ceilings, after: Ceilings): void {
    this.#reached?.('ceilings.own');
    for (const { slot, ceiling } of before.ceilings ?? []) {
      if (!slotsOf(after).includes(slot)) this.#reached?.('ceilings.folded');
      if (ceilingOf(after, slot) < ceiling)
        this.#report('wentBack', `section ${section}: the own ceiling ${ceiling} of slot ${slot} is lost`);
    }
  }
}

/** Whether two neighbours differ only in their base. A store that sends them as one range makes numbers repeat. */
function hasEqualCeilings(sections: StoreNode['state']['sections']): boolean {
  return sections.some(({ owner, epoch, base, maxSeq }, at) => {
    const right = sections[at + 1];
    return (
      owner !== undefined &&
      right?.maxSeq === maxSeq &&
      right.base !== base &&
      right.epoch === epoch &&
      right.owner?.incarnation === owner.incarnation
    );
  });
}
