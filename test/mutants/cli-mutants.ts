import { type Mutant, mutant } from './mutant.js';

/** Seeded bugs in src/cli. */
export const CLI_MUTANTS: readonly Mutant[] = [
  mutant('failed-backup-waits-for-its-turn', {
    rule: 'a backup that failed is tried again within a minute',
    file: 'cli/snapshot/schedule.ts',
    from: 'Math.min(everyMs, RETRY_MAX_MS)',
    to: 'Math.max(everyMs, RETRY_MAX_MS)',
    test: ['cli/snapshot/schedule.test.ts', 'a minute at most after one that failed'],
  }),
  mutant('attempt-outlasts-the-command', {
    rule: 'a command ends within its --timeout, whatever an attempt may take',
    file: 'cli/store-finder.ts',
    from: 'return Math.max(1, Math.min(CALL_LIMIT_MS, this.leftMs));',
    to: 'return CALL_LIMIT_MS;',
    test: ['cli/store-finder.test.ts', 'gives an attempt no more time than the whole command has left'],
  }),
];
