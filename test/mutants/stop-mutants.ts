import { type Mutant, mutant } from './mutant.ts';

const FILE = 'admin/stop-check.ts';
const TEST = 'admin/stop-check.test.ts';

/** Seeded bugs in `seqctl cluster can-stop`. */
export const STOP_MUTANTS: readonly Mutant[] = [
  mutant('stop-loses-quorum', {
    rule: 'a store may stop only if a majority of the voters stays',
    file: FILE,
    from: 'Math.floor(voters.length / 2) + 1',
    to: 'Math.ceil(voters.length / 2)',
    test: [TEST, 'two voters'],
  }),
  mutant('stop-trusts-old-activity', {
    rule: 'a restarted store counts only once it follows the leader again',
    file: 'model/store-health.ts',
    from: '!isFollowing(own, leader)',
    to: 'false',
    test: [TEST, 'has restarted before the leader noticed'],
  }),
  mutant('hung-disk-is-healthy', {
    rule: 'a voter that cannot persist is unhealthy',
    file: 'model/store-health.ts',
    from: 'diskWaitMs > DISK_WAIT_MAX_MS',
    to: 'false',
    test: [TEST, 'disk of a store hangs'],
  }),
  mutant('stop-trusts-former-incarnation', {
    rule: 'a restarted AllocSvr counts only once the leader knows its incarnation',
    file: FILE,
    from: 'own.incarnation !== alloc.incarnation',
    to: 'false',
    test: [TEST, 'has not registered'],
  }),
  mutant('stop-forgets-crashed-worker', {
    rule: 'only a removed AllocSvr is not expected back',
    file: FILE,
    from: 'removed.has(alloc.id)',
    to: "alloc.state === 'gone'",
    test: [TEST, 'a supervisor has reported a crash'],
  }),
  mutant('stop-takes-unreachable-for-down', {
    rule: 'a node that seqctl cannot reach may still serve',
    file: FILE,
    from: 'own === undefined && isSilent',
    to: 'own === undefined',
    test: [TEST, 'only the leader reaches the only AllocSvr'],
  }),
];
