import { type Mutant, mutant } from './mutant.js';

/** Old disks, replaced machines, clones and firewalls. */
export const OLD_MACHINE_MUTANTS: readonly Mutant[] = [
  mutant('time-saved-before-the-jump', {
    rule: 'the jump is durable before the time is renewed',
    file: 'daemon/old-data.ts',
    from: 'const jumped = await jump(',
    to: 'await this.#file.write(wallMs); const jumped = await jump(',
    test: ['daemon/old-data.test.ts', 'keeps the old time if the jump fails'],
  }),
  mutant('jump-forks-a-members-log', {
    rule: 'several members are refused before any write',
    file: 'daemon/old-data.ts',
    from: 'requireSoleMember(replica.state.members.length);',
    to: '',
    test: ['daemon/old-data.test.ts', 'in the replayed state'],
  }),
  mutant('clean-stop-jumps', {
    rule: 'a clean stop stays exact',
    file: 'daemon/old-data.ts',
    from: 'value.owner === undefined',
    to: 'false',
    test: ['daemon/old-data.test.ts', 'after a clean stop'],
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
