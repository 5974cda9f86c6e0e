import { type Mutant, mutant } from './mutant.ts';

const CACHE_TEST = 'store/client/assignment-cache.test.ts';
const BATCH_TEST = 'alloc/handoff/batches.test.ts';

/** Seeded bugs in the paging of windows, the batches of a handoff, and the self-fence. */
export const HANDOFF_MUTANTS: readonly Mutant[] = [
  mutant('self-fence-stays-scheduled', {
    rule: 'rule 25: a suspect that closes while it waits does not block later confirmations',
    file: 'alloc/lease/ownership-check.ts',
    from: 'this.#isScheduled = false; this.#startedAtMs = this.#clock.nowMs();',
    to: 'this.#startedAtMs = this.#clock.nowMs();',
    also: [
      {
        from: 'if (suspects.length === 0) return;',
        to: 'if (suspects.length === 0) return; this.#isScheduled = false;',
      },
    ],
    test: [
      'alloc/lease/self-fence.test.ts',
      'confirms a later suspect after an earlier one closed while it waited for its turn',
    ],
  }),
  mutant('pages-of-different-versions', {
    rule: 'invariant 3: the windows that a lease covers are those of one routing version',
    file: 'store/client/assignment-cache.ts',
    from: 'if (isSame(first, part.table.version))',
    to: 'if (true)',
    test: [CACHE_TEST, 'never combines pages of different versions into one table'],
  }),
  mutant('page-applied-across-a-gap', {
    rule: 'invariant 3: changed windows apply only to the version that they were compared with, or a newer one',
    file: 'store/client/assignment-cache.ts',
    from: '!isEnough || page.nextBlock !== 0',
    to: 'page.nextBlock !== 0',
    test: [CACHE_TEST, 'loads the changes that lie between its own version and that of a pushed page'],
  }),
  mutant('leaving-block-hides-a-change', {
    rule: 'invariant 3: a store omits the windows of a block only if nothing but their successor changed',
    file: 'store/state/section-table.ts',
    from: 'if ((this.#changedAt[block] ?? 0) >= versionValue)',
    to: 'if (false)',
    test: [CACHE_TEST, 'receives the windows of a leaving block that also lost sections'],
  }),
  mutant('loaded-state-has-no-changes', {
    rule: 'invariant 3: a store that loads its state counts every window as changed',
    file: 'store/state/records.ts',
    from: 'state.takeTouched(); return state;',
    to: 'state.takeTouched(); state.blocksChangedSince = () => []; return state;',
    test: [CACHE_TEST, 'receives changes from before the store restored a snapshot'],
  }),
  mutant('counters-dropped-while-fetched', {
    rule: 'a planned move makes no uid jump: the holder keeps its counters while a successor is fetching them',
    file: 'alloc/handoff/sender.ts',
    from: 'this.#fetchedCount > fetchedCount',
    to: 'false',
    test: [BATCH_TEST, 'for as long as they keep coming'],
  }),
  mutant('stop-leaves-its-successor-waiting', {
    rule: 'a planned move makes no uid jump: a stop waits for the owners of the sections that it released',
    file: 'alloc/drain.ts',
    from: 'sender.hasWaitingSuccessor ||',
    to: '',
    test: [BATCH_TEST, 'waits for a planned successor even if the store has since reported that there is none'],
  }),
  mutant('batch-sealed-in-one-turn', {
    rule: 'a move does not stall calls: a batch is sealed over several turns',
    file: 'alloc/handoff/sender.ts',
    from: 'writer.refuse(allocator.section); await this.#turns.admit();',
    to: 'writer.refuse(allocator.section);',
    test: [BATCH_TEST, 'serves the rest of a batch between its seals'],
  }),
  mutant('sealed-sections-wait-for-their-batch', {
    rule: 'a move does not stall calls: a slow batch is released in parts',
    file: 'alloc/handoff/sender.ts',
    from: 'clock.nowMs() - sinceMs >= SEALING_MAX_MS',
    to: 'false',
    test: [BATCH_TEST, 'hands the first sections of a slow batch to their successor'],
  }),
  mutant('sealed-after-its-move-was-cancelled', {
    rule: 'a section is sealed only in a turn in which it is leaving',
    file: 'alloc/handoff/sender.ts',
    from: '&& this.#options.isLeavingTo(allocator.section, allocId)',
    to: '',
    test: [BATCH_TEST, 'does not seal a section whose move was cancelled since the batch began'],
  }),
  mutant('stop-forgets-an-unfinished-batch', {
    rule: 'a planned move makes no uid jump: a stop releases every sealed section',
    file: 'alloc/drain.ts',
    from: 'handoffs.sender.releaseSealed();',
    to: '',
    test: [BATCH_TEST, 'releases an unfinished batch before a stop ends'],
  }),
  mutant('fallback-while-counters-arrive', {
    rule: 'a planned move makes no uid jump: a successor waits while counters keep arriving',
    file: 'alloc/handoff/receiver.ts',
    from: 'Math.max(sinceTick, progressTick)',
    to: 'sinceTick',
    test: [BATCH_TEST, 'for as long as they keep coming'],
  }),
];
