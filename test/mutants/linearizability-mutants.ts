import { type Mutant, mutant } from './mutant.ts';

const LIVE_CHECK = ['../jepsen/sections.test.ts', 'keep their sections and routing linearizable'] as const;

/** These bugs show that the live check of linearizability can fail. Each takes a run of real processes. */
export const LINEARIZABILITY_MUTANTS: readonly Mutant[] = [
  mutant('linearizability-list-sections-without-quorum', {
    rule: 'a leader lists the sections only after a quorum has confirmed it',
    file: 'store/api/placement-service.ts',
    from: 'ListSectionsResponse> { await this.#parts.node.confirmLeadership();',
    to: 'ListSectionsResponse> { this.#parts.node.requireLeading();',
    test: LIVE_CHECK,
  }),
  mutant('linearizability-load-without-quorum', {
    rule: "a leader returns an owner's windows only after a quorum has confirmed it",
    file: 'store/api/store-service.ts',
    from: 'await node.confirmLeadership(); requireCurrent(node, caller); return { assignment:',
    to: 'requireCurrent(node, caller); return { assignment:',
    test: LIVE_CHECK,
  }),
  mutant('linearizability-strict-route-without-quorum', {
    rule: 'a strict GetRoute is marked as unconfirmed unless a quorum has confirmed the leader',
    file: 'store/api/store-service.ts',
    from: '!(await isConfirmedLeader(node))',
    to: '!node.isLeading',
    test: LIVE_CHECK,
  }),
  // The early answer is the one that the commit will give, unless another entry comes first or the leader is deposed.
  mutant('linearizability-raise-acknowledged-before-commit', {
    rule: 'invariant 2: a raise is acknowledged only after its commit',
    file: 'store/api/store-service.ts',
    from: "const { result } = await node.propose({ type: 'raise', ...caller, raises });",
    to: `const committing = node.propose({ type: 'raise', ...caller, raises });
      const [{ section, epoch, to }] = raises;
      const known = node.state.sections[section];
      if (known.owner !== undefined && known.epoch === epoch && to > known.maxSeq) {
        committing.catch(() => undefined);
        return { outcomes: [{ maxSeq: to }] };
      }
      const { result } = await committing;`,
    test: LIVE_CHECK,
  }),
];
