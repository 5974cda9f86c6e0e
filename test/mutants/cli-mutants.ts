import { type Mutant, mutant } from './mutant.js';

/** Seeded bugs in src/cli and src/verify. */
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
  mutant('cli-flag-value-taken-for-noun', {
    rule: 'the value of a flag is not a command',
    file: 'cli/command-tree.ts',
    from: '&& !mayTakeValue(args[index - 1])',
    to: '',
    test: ['cli/command-tree.test.ts', 'named like a command'],
  }),
  mutant('cli-key-of-digits-becomes-uid', {
    rule: 'a key never passes through a uid parameter',
    file: 'cli/commands/seq.ts',
    from: ': client.key(name.key)',
    to: ': Number(name.key) > 0 ? client.uid(name.key) : client.key(name.key)',
    test: ['cli/import/import.test.ts', 'leaves the uid with the same digits alone'],
  }),
  mutant('cli-stable-does-not-wait', {
    rule: 'the latest number is stable only after its time',
    file: 'cli/commands/seq.ts',
    from: 'await sleep(clock, leftMs);',
    to: '',
    test: ['cli/commands/seq.test.ts', 'only once its time has passed'],
  }),
  mutant('cli-import-trims-keys', {
    rule: 'a key is imported exactly or not at all',
    file: 'cli/import/tables.ts',
    from: "fields[column] ?? ''",
    to: "fields[column]?.trim() ?? ''",
    test: ['cli/import/keys.test.ts', 'is read exactly'],
  }),
  mutant('cli-import-skips-binary-redis-key', {
    rule: 'no counter is skipped for its encoding',
    file: 'cli/import/redis.ts',
    from: 'if (value === null)',
    to: 'if (false)',
    test: ['cli/import/redis.test.ts', 'a name that is not UTF-8'],
  }),
  mutant('cli-verify-mixes-key-and-uid', {
    rule: 'a key and a uid are different counters',
    file: 'verify/history.ts',
    from: '? operation.uid :',
    to: '? String(operation.uid) :',
    test: ['verify/keys.test.ts', 'has separate counters'],
  }),
];
