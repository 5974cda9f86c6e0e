import { IDENTITY_MUTANTS } from './identity-mutants.ts';
import { type Mutant, mutant } from './mutant.ts';
import { STORE_MUTANTS } from './store-mutants.ts';

const SCENARIOS = '../sim/mistakes.test.ts';

/** Faults that an operator's mistake would expose. The simulator's runs of mistakes must find each of them. */
export const MISTAKE_MUTANTS: readonly Mutant[] = [
  simulated('foreign-table-keeps-its-numbers', 'accepts no number from a starting node of another cluster'),
  simulated('set-map-ids-are-not-enforced', 'accepts no number from another cluster at the seeds of a set'),
  simulated('set-map-ids-are-not-enforced', 'recovers after two sets have swapped addresses', 'swapped'),
  simulated('any-founding-is-accepted', 'repeats no number when the stores start empty'),
  simulated(
    'any-founding-is-accepted',
    'repeats no number for running clients when all servers start empty',
    'clients',
  ),
  simulated('restored-member-keeps-its-keys', 'serves keys from one set after a restore from before set add'),
  simulated('rehearsal-with-a-set-map', 'keeps the clients of a rehearsal away from production'),
  mutant('simulated-rehearsal-is-a-successor', {
    rule: 'a rehearsal is never a successor',
    file: 'store/snapshot/restart-state.ts',
    from: 'state.setLineage(isRehearsal ? [] :',
    to: 'state.setLineage(false ? [] :',
    test: [SCENARIOS, 'accepts no number from a rehearsal at the addresses of production'],
  }),
  mutant('simulated-successor-is-not-linked', {
    rule: 'a restored set can be linked again',
    file: 'cli/set/plan.ts',
    from: '...replaced, ...report.lineage]',
    to: '...replaced]',
    test: [SCENARIOS, 'links a restored home set again'],
  }),
  mutant('simulated-map-is-not-fetched', {
    rule: 'a client fetches the set map before it rejects a uid',
    file: 'client/routing/set.ts',
    from: 'await this.#search(this.home, target, scope);',
    to: '',
    test: [SCENARIOS, 'serves a new set to running clients'],
  }),
  mutant('stale-node-rejects-a-uid', {
    rule: 'a client rejects a uid only after the stores have confirmed its set map',
    file: 'client/routing/set.ts',
    from: '{ ...callOptions, strict: true }',
    to: 'callOptions',
    test: ['client/routing/set.test.ts', 'discovers a new set with a strict route fetch if the node has a stale map'],
  }),
  mutant('unconfirmed-table-rejects-a-uid', {
    rule: 'a client rejects a uid only after the stores have confirmed its set map',
    file: 'client/transport/attempt.ts',
    from: 'reply.unconfirmed === true',
    to: 'false',
    test: ['client/routing/set.test.ts', 'fails with a retryable error while no node can confirm the table'],
  }),
  mutant('foreign-version-is-remembered', {
    rule: 'the errors of another cluster say nothing about the versions of this one',
    file: 'client/routing/reply-validator.ts',
    from: "&& thrown.misdirected !== 'cluster'",
    to: '',
    test: ['client/routing/generations.test.ts', 'ignore the version in the error of another cluster'],
  }),
  mutant('restored-table-needs-a-higher-version', {
    rule: 'versions are compared only within one cluster',
    file: 'client/routing/table.ts',
    from: 'table.clusterId === this.table?.clusterId',
    to: 'true',
    test: ['client/routing/identity.test.ts', 'takes the table and the epochs of a restored cluster'],
  }),
  mutant('epochs-outlive-their-cluster', {
    rule: 'epochs start over when the set map replaces a cluster',
    file: 'client/routing/reply-validator.ts',
    from: 'if (table.clusterId === clusterId && table.version.generation === previous.generation)',
    to: 'if (true)',
    test: ['client/routing/generations.test.ts', 'start over when the set map replaces'],
  }),
];

/** Reuses the edit of a mutant that a unit test detects. `variant` tells two uses of one mutant apart. */
function simulated(name: string, scenario: string, variant?: string): Mutant {
  const original = [...IDENTITY_MUTANTS, ...STORE_MUTANTS].find((each) => each.name === name);
  if (original === undefined) throw new Error(`there is no mutant ${name}`);
  const parts = ['simulated', name, ...(variant === undefined ? [] : [variant])];
  return {
    ...original,
    name: parts.join('-'),
    test: { file: `test/unit/${SCENARIOS}`, name: scenario },
    isForSim: false,
  };
}
