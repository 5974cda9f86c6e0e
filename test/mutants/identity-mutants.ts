import { type Mutant, mutant } from './mutant.ts';

/** Seeded bugs that let a caller take the numbers of another cluster, or of another founding of its own. */
export const IDENTITY_MUTANTS: readonly Mutant[] = [
  mutant('starting-node-accepts-any-cluster', {
    rule: 'rule 33: a node that does not know its cluster refuses calls that name one',
    file: 'rpc/misdirected.ts',
    from: 'if (own === undefined) throw startingError(node);',
    to: 'if (own === undefined) return;',
    test: ['rpc/misdirected.test.ts', 'its cluster id'],
  }),
  mutant('new-stream-asks-for-no-table', {
    rule: 'rule 34: a new stream asks for the whole table',
    file: 'client/routing/reply-validator.ts',
    from: '(!isChecked && clusterId !== undefined)',
    to: 'false',
    test: ['client/routing/identity.test.ts', 'asks for the whole table until'],
  }),
  mutant('foreign-table-keeps-its-numbers', {
    rule: 'rule 34: the numbers of a reply are discarded with its foreign table',
    file: 'client/routing/reply-validator.ts',
    from: 'if (thrown.misdirected !== undefined) return thrown;',
    to: '',
    test: ['client/routing/identity.test.ts', 'another cluster that is older'],
  }),
  mutant('any-founding-is-accepted', {
    rule: 'rule 35: another founding under the same id is refused',
    file: 'model/identity.ts',
    from: 'known.foundingId === found.foundingId ||',
    to: 'true ||',
    test: ['client/routing/identity.test.ts', 'a cluster recreated under the same id'],
  }),
  mutant('founding-is-not-saved', {
    rule: 'rule 35: an AllocSvr remembers its founding over a restart',
    file: 'alloc/known-stores.ts',
    from: 'format: 1, clusterId, foundingId, stores',
    to: 'format: 1, clusterId, stores',
    test: ['alloc/known-stores.test.ts', 'keeps the founding id'],
  }),
  mutant('first-answer-chooses-the-cluster', {
    rule: 'rule 35: a new client needs a majority of endpoints that disagree',
    file: 'client/routing/endpoint-vote.ts',
    from: '2 * group.length > this.#endpoints.length',
    to: '2 * group.length >= this.#endpoints.length',
    test: ['client/routing/endpoint-vote.test.ts', 'starts as refused'],
  }),
  mutant('outvoted-client-keeps-its-numbers', {
    rule: 'rule 35: an outvoted client uses no reply',
    file: 'client/routing/reply-validator.ts',
    from: 'if (outvoted !== undefined) return outvoted;',
    to: '',
    test: ['client/routing/endpoint-vote.test.ts', 'continues as refused'],
  }),
  mutant('set-map-ids-are-not-enforced', {
    rule: 'rule 36: a confirmed entry pins its cluster',
    file: 'client/routing/set.ts',
    from: 'entry.isConfirmed === true && this.cache.expect(entry.clusterId, foundingOf(entry))',
    to: 'false',
    test: ['client/routing/identity.test.ts', 'refuses another cluster at the seeds'],
  }),
];
