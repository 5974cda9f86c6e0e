import { type Mutant, mutant } from './mutant.ts';

const GUARD = 'store/age-guard.ts';
const GUARD_TEST = 'store/age-guard.test.ts';
const STATE_TEST = 'store/state/jump.test.ts';
const SIMULATED = '../sim/old-data.test.ts';

export const AGE_MUTANTS: readonly Mutant[] = [
  mutant('old-data-serves-at-once', {
    rule: 'rule 43: old data jumps before it serves',
    file: 'store/node.ts',
    from: 'if (!this.#age.mayServe())',
    to: 'if (false)',
    test: [SIMULATED, 'repeat no number if every disk returns to a copy'],
  }),
  mutant('jump-ignores-leases', {
    rule: 'rule 43: a jump waits for the leases of the owners',
    file: GUARD,
    from: 'if (this.#areLeasesOver())',
    to: 'if (true)',
    test: [SIMULATED, 'keep the order of numbers if all stores restart'],
  }),
  mutant('time-committed-before-the-jump', {
    rule: 'rule 43: the jump is durable before the time is renewed',
    file: GUARD,
    from: 'isDue && this.#port.isLeading() &&',
    to: 'isDue &&',
    test: [GUARD_TEST, 'commits the time only while it serves'],
  }),
  mutant('jump-keeps-its-generation', {
    rule: 'rule 43: a jump begins a generation',
    file: 'store/state/jump.ts',
    from: 'generationAfter(version.generation, atMs)',
    to: 'version.generation',
    test: [STATE_TEST, 'is renewed by a jump'],
  }),
  mutant('wrong-clock-jumps', {
    rule: 'rule 44: a store that was just in service does not jump',
    file: GUARD,
    from: 'this.#sinceInServiceMs() <= IN_SERVICE_MAX_MS',
    to: 'false',
    test: [SIMULATED, 'do not jump in twenty elections'],
  }),
  mutant('suspend-counts-as-service', {
    rule: 'rule 44: the time since a store was in service includes a suspend',
    file: GUARD,
    from: 'now.uptimeMs - this.#inServiceAt.uptimeMs',
    to: '0',
    test: [GUARD_TEST, 'does not trust old data after a suspend'],
  }),
  mutant('any-leader-counts-as-service', {
    rule: 'rule 44: only a leader that has served vouches for the data',
    file: GUARD,
    from: 'if (isServed && ',
    to: 'if (',
    test: [GUARD_TEST, 'does not trust old data for following a leader that has not served'],
  }),
  mutant('jump-in-a-low-term', {
    rule: 'rule 45: a store that would jump campaigns in a term of the Unix time',
    file: GUARD,
    from: 'Math.floor(wallMs / 1000)',
    to: '0',
    test: [SIMULATED, 'which was stopped, returns'],
  }),
  mutant('forked-log-goes-unnoticed', {
    rule: 'rule 45: a store whose committed entries differ from those of the leader is quarantined',
    file: 'raft/log.ts',
    from: 'if (known === index ? ownTerm === term : ownTerm >= term)',
    to: 'if (true)',
    test: [SIMULATED, 'which was stopped, returns'],
  }),
  mutant('snapshot-undoes-a-jump', {
    rule: 'rule 45: a store does not install a snapshot of an earlier generation',
    file: 'store/node.ts',
    from: 'sent < own',
    to: 'false',
    test: [SIMULATED, 'instead of installing a snapshot from before their jump'],
  }),
  mutant('advance-counts-as-traffic', {
    rule: 'rule 46: one advance does not make all other counters jump',
    file: 'store/state/data-age.ts',
    from: 'if (growth <= trafficMax)',
    to: 'if (true)',
    test: [STATE_TEST, 'leaves jumps and large advances out of the rate'],
  }),
  mutant('jump-rate-has-no-limit', {
    rule: 'rule 46: the estimated rate has an upper bound',
    file: GUARD,
    from: 'Math.min(ESTIMATED_RATE_MAX, ',
    to: 'Math.min(Infinity, ',
    test: [GUARD_TEST, 'limits the rate if a large seed looks like traffic'],
  }),
  mutant('late-clock-goes-unnoticed', {
    rule: 'rule 47: a single store judges its data again when its clock is set',
    file: GUARD,
    from: 'if (stepMs > YOUNG_MAX_MS)',
    to: 'if (false)',
    test: [SIMULATED, 'if it has booted with the time of its copy'],
  }),
  mutant('misjudged-data-counts-as-in-service', {
    rule: 'rule 47: service under the unset clock does not vouch for the data',
    file: GUARD,
    from: ' && !this.#isMisjudged',
    to: '',
    test: [GUARD_TEST, 'gives up the leadership when the clock is set'],
  }),
  mutant('lease-renewed-after-the-clock-is-set', {
    rule: 'rule 47: a single store confirms nothing between the step of its clock and its next check',
    file: 'store/node.ts',
    from: 'this.#age.checkClock();',
    to: '',
    test: [SIMULATED, 'if it has booted with 1970'],
  }),
  mutant('unset-clock-is-recorded', {
    rule: 'rule 47: a single store that has just started records no time below the stored one',
    file: GUARD,
    from: 'Math.max(wallMs, this.#port.state().age?.servedAtMs ?? 0)',
    to: 'wallMs',
    test: [SIMULATED, 'does not jump after short stops'],
  }),
  mutant('newer-data-is-only-damage', {
    rule: 'rule 48: a store whose committed entries the leader lacks reports its highest ceiling',
    file: 'store/node.ts',
    from: 'if (error instanceof LogForkedError)',
    to: 'if (false)',
    test: [SIMULATED, 'which was stopped, returns'],
  }),
  mutant('repeats-go-unreported', {
    rule: 'rule 48: the status says that numbers may repeat',
    file: 'admin/store-data.ts',
    from: 'ceilingOf(voter) > (known?.liftedBy ?? 0n)',
    to: 'false',
    test: ['cli/cluster/view.test.ts', 'says first that numbers may repeat'],
  }),
  mutant('second-restore-starts-below-the-first', {
    rule: 'a bump grows with the age of its snapshot from the first second on',
    file: 'store/snapshot/restart-state.ts',
    from: 'least + largest(byRate, byAge)',
    to: 'largest(least, largest(byRate, byAge))',
    test: ['store/snapshot/bump.test.ts', 'grows at least at the rate of a jump'],
  }),
];
