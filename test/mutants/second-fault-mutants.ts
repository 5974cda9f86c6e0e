import { type Mutant, mutant } from './mutant.ts';

/** Seeded bugs that show only at a second fault, because the first one left wrong state behind. */
export const SECOND_FAULT_MUTANTS: readonly Mutant[] = [
  mutant('peer-link-bytes-survive-redial', {
    rule: 'bytes that a broken connection never sent do not count against the next one',
    file: 'store/peer/outbound.ts',
    from: 'this.#waitingBytes = 0;',
    to: '',
    test: ['store/peer/transport.test.ts', 'bounds the send queue when the peer does not read'],
  }),
  mutant('register-forgets-dead-runs', {
    rule: 'a reported death outlasts the next registration',
    file: 'store/state/state-machine.ts',
    from: 'dead: known?.dead ?? []',
    to: 'dead: isSameIncarnation ? known.dead : []',
    test: ['store/state/handoff.test.ts', 'remembers reported deaths'],
  }),
  mutant('remove-alloc-ignores-incoming-moves', {
    rule: 'no section names an unknown AllocSvr',
    file: 'store/state/state-machine.ts',
    from: '|| next?.allocId === allocId',
    to: '',
    test: ['store/state/handoff.test.ts', 'while a planned move still names it'],
  }),
  mutant('settling-flag-stays-after-error', {
    rule: 'a failed proposal to shorten the wait is repeated',
    file: 'arbiter/leader-term.ts',
    from: 'settled(messageOf(error));',
    to: 'this.#waitReducers[type] = new LeaseWaitReducer();',
    test: ['arbiter/arbiter.test.ts', 'retries a failed settleWait() after another full old wait'],
  }),
  mutant('schedule-forgets-first-good-backup', {
    rule: 'a schedule survives failures once it has a good backup',
    file: 'cli/snapshot/schedule.ts',
    from: 'const hasGood = newestHash !== undefined;',
    to: 'const hasGood = newestHash !== undefined && args.isOnce;',
    test: ['cli/snapshot/schedule.test.ts', 'continues after failures once a backup has succeeded'],
  }),
  mutant('supervisor-lifetime-from-first-child', {
    rule: 'the restart delay depends on how long the latest child lived',
    file: 'daemon/supervisor.ts',
    from: 'for (;;) { const startedMs = this.#options.clock.nowMs();',
    to: 'const startedMs = this.#options.clock.nowMs(); for (;;) {',
    test: [
      '../live/short/supervisor.test.ts',
      'doubles in a crash loop that follows a long run, and resets after another long run',
    ],
  }),
];
