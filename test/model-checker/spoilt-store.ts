import { type AllocId, type Incarnation, toEpoch } from '../../src/model/ids.ts';
import { waitMsOf } from '../../src/model/lease.ts';
import type { Command } from '../../src/store/state/command.ts';
import type { Alloc, StoreState } from '../../src/store/state/state.ts';
import type { Mutant } from './mutants.ts';
import type { Stores, StoreValue } from './store-values.ts';

/**
 * Imitates a state machine that lacks a check, by rewriting the checked fields of the command so that the check passes.
 */
export function spoiltCommand(
  mutant: Mutant | undefined,
  { command, state, entryTerm }: { readonly command: Command; readonly state: StoreState; readonly entryTerm: number },
): Command {
  if (mutant === 'no-term-check' && command.type === 'assign') return { ...command, arbiterTerm: entryTerm };
  if (mutant === 'no-epoch-in-raise' && command.type === 'raise') {
    const [item] = command.raises;
    const section = item && state.sections[item.section];
    return item && section?.owner
      ? { ...command, ...section.owner, raises: [{ ...item, epoch: section.epoch }] }
      : command;
  }
  if (mutant === 'no-epoch-in-release' && command.type === 'release') {
    const [item] = command.releases;
    const section = item && state.sections[item.firstSection];
    return item && section?.owner
      ? { ...command, ...section.owner, releases: [{ ...item, epoch: toEpoch(section.epoch) }] }
      : command;
  }
  return command;
}

/** Returns the state that would be committed if the state machine lacked the mutant's rule. */
export function spoiltState(
  mutant: Mutant | undefined,
  { command, before, after }: { readonly command: Command; readonly before: StoreValue; readonly after: StoreValue },
): StoreValue {
  if (mutant === 'base-not-lifted' && command.type === 'assign') {
    const sections = after.sections.map((section, index) => {
      const was = before.sections[index];
      return was === undefined || was.epoch === section.epoch ? section : { ...section, base: was.base };
    });
    return { ...after, sections };
  }
  if (mutant === 'lease-lowered-at-once' && command.type === 'setLease')
    return { ...after, waitMs: waitMsOf(command.lease), isSettling: false };
  return after;
}

/**
 * An extra AllocSvr that has joined and is healthy. The arbiter therefore always has a candidate for a takeover, and
 * its decision depends only on the lease wait.
 */
export const TAKER: Alloc = {
  id: 'z' as AllocId,
  incarnation: 'f'.repeat(32) as Incarnation,
  address: 'z:1',
  zone: '',
  former: [],
  state: 'joined',
  dead: [],
};

/** Returns the state that the arbiter sees, with the mutant's changes and the extra AllocSvr. */
export function viewOf(mutant: Mutant | undefined, stores: Stores, store: number): StoreState {
  const value = stores.valueOf(store);
  const waitMs = mutant === 'short-wait' ? value.leaseMs : value.waitMs;
  const isSkipping = mutant === 'no-wait-superseded';
  const allocs = value.allocs.map((alloc) =>
    isSkipping ? { ...alloc, dead: [...new Set([...alloc.dead, ...alloc.former])] } : alloc,
  );
  const state = stores.make({ ...value, waitMs, allocs });
  state.setAlloc(TAKER);
  return state;
}
