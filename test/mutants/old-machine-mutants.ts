import { type Mutant, mutant } from './mutant.ts';

/** Old disks, replaced machines, clones and firewalls. */
export const OLD_MACHINE_MUTANTS: readonly Mutant[] = [
  mutant('serve-runs-a-member', {
    rule: 'serve refuses the data of several members',
    file: 'daemon/single-node-data.ts',
    from: 'memberCount <= 1',
    to: 'true',
    test: ['daemon/single-node-data.test.ts', 'is refused if it belongs to several stores'],
  }),
  mutant('bump-counts-as-traffic', {
    rule: 'earlier bumps are no traffic',
    file: 'store/snapshot/restart-state.ts',
    from: 'highest - lowest',
    to: 'highest',
    test: ['store/snapshot/bump.test.ts', 'change neither the growth'],
  }),
  mutant('replaced-machine-registers', {
    rule: 'a former cluster id cannot take a name that is in use',
    file: 'store/api/store-service.ts',
    from: 'node.state.lineage.includes(clusterId)',
    to: 'false',
    test: ['store/api/store-service.test.ts', 'refuses a former cluster id'],
  }),
  mutant('draining-namesake-ends-its-successor', {
    rule: 'an AllocSvr waits for a namesake that drains',
    file: 'rpc/client/alloc-probe.ts',
    from: 'replies[0].status === Health.SERVING',
    to: 'true',
    test: ['alloc/namesake.test.ts', 'as long as a namesake drains'],
  }),
  mutant('leader-leaves-for-dead-machines', {
    rule: 'a leader counts as isolated only while other stores answer',
    file: 'daemon/leader-placement.ts',
    from: 'healthyFollowersOf(node).length >= SILENT_MIN',
    to: 'true',
    test: ['daemon/leader-placement.test.ts', 'a store is down too'],
  }),
];
