import { type Mutant, mutant } from './mutant.ts';

const STORE_TEST = 'store/state/ceilings.test.ts';
const OWNER_TEST = 'alloc/counters/own-ceilings.test.ts';

/** Seeded bugs in the own ceilings of keys. */
export const CEILING_MUTANTS: readonly Mutant[] = [
  mutant('fold-drops-ceiling', {
    rule: 'rule 39: an own ceiling ends only in a fold into maxSeq',
    file: 'model/ceilings.ts',
    from: 'maxSeq: highestOf(maxSeq, folded)',
    to: 'maxSeq',
    test: [STORE_TEST, 'fold the lowest into maxSeq'],
    isForSim: true,
  }),
  mutant('late-raise-lowers-own-ceiling', {
    rule: 'rule 39: a raise keeps the larger own ceiling',
    file: 'model/ceilings.ts',
    from: 'own.ceiling > (bySlot.get(own.slot)?.ceiling ?? -1n)',
    to: 'true',
    test: [STORE_TEST, 'keep the highest value, and survive a restart and a change of owner'],
  }),
  mutant('grant-drops-own-ceilings', {
    rule: 'rule 39: own ceilings outlast their epoch',
    file: 'store/state/state-machine.ts',
    from: "...optional('ceilings', before.ceilings),",
    to: '',
    test: [STORE_TEST, 'keep the highest value, and survive a restart and a change of owner'],
    isForSim: true,
  }),
  mutant('own-ceilings-merge-into-range', {
    rule: 'rule 39: a section with own ceilings is in no range',
    file: 'store/state/section-table.ts',
    from: ' && one.ceilings === undefined && other.ceilings === undefined',
    to: '',
    test: [STORE_TEST, 'never merge their section into a range'],
    isForSim: true,
  }),
  mutant('own-ceiling-opens-at-base', {
    rule: 'rule 39: without a handoff, a key starts at its own ceiling',
    file: 'alloc/counters/counters.ts',
    from: 'if (ceiling > options.base)',
    to: 'if (false)',
    test: [OWNER_TEST, 'start it above its ceiling after a crash'],
    isForSim: true,
  }),
  mutant('own-ceiling-before-commit', {
    rule: 'invariant 2: an own ceiling counts only once it is committed',
    file: 'alloc/counters/section-allocator.ts',
    from: 'this.#raisingCeilings = this.#own?.targets(this.#waiters);',
    to: 'this.#raisingCeilings = this.#own?.targets(this.#waiters); this.#own?.raised(this.#raisingCeilings);',
    test: [OWNER_TEST, 'before their raise is committed'],
    isForSim: true,
  }),
  mutant('release-undoes-fold', {
    rule: 'rule 40: a release never lowers maxSeq below a fold',
    file: 'model/ceilings.ts',
    from: 'return foldedMax > trueMax ? foldedMax : trueMax;',
    to: 'return trueMax;',
    test: [STORE_TEST, 'keep a release from lowering maxSeq below a folded ceiling'],
    isForSim: true,
  }),
  mutant('own-ceilings-to-older-alloc', {
    rule: 'rule 41: a window with own ceilings goes only to a caller that states cluster level 3',
    file: 'store/api/store-service.ts',
    from: ' || (windowQuery.knownLevel ?? 0) < OLDEST_LEVEL',
    to: ' ',
    test: ['store/api/store-service.test.ts', 'sends no windows to an AllocSvr that would ignore own ceilings'],
    isForSim: true,
  }),
  mutant('own-ceiling-below-level', {
    rule: 'rule 41: own ceilings need cluster level 3',
    file: 'store/state/state-machine.ts',
    from: 'state.level < CEILINGS_LEVEL ||',
    to: '',
    test: [STORE_TEST, 'are refused for cluster level 2'],
  }),
  mutant('restore-skips-own-ceilings', {
    rule: 'rule 42: a restore bumps every ceiling',
    file: 'store/state/lift.ts',
    from: '({ slot, ceiling: lift(slot) })',
    to: '({ slot, ceiling: ceilingOf(section, slot) })',
    test: [STORE_TEST, 'are all bumped by a restore'],
  }),
  mutant('growth-of-shared-ceiling-only', {
    rule: 'rule 42: the bump follows the fastest growth of any ceiling',
    file: 'store/snapshot/growth.ts',
    from: 'of slotsOf(section)',
    to: 'of [undefined]',
    test: [STORE_TEST, 'let GrowthMeter measure a busy key despite a larger, imported key in its section'],
  }),
  mutant('unused-section-ignores-own-ceilings', {
    rule: 'rule 42: a section with own ceilings has been used, whatever its base',
    file: 'alloc/readers/timeline.ts',
    from: ' || ceilings !== undefined',
    to: '',
    test: [OWNER_TEST, 'make readers wait for earlier writers'],
  }),
];
