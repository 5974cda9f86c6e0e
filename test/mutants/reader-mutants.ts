import { type Mutant, mutant } from './mutant.js';

/** Seeded bugs in early ranges and in the check of cursors. */
export const READER_MUTANTS: readonly Mutant[] = [
  mutant('hint-moves-the-cursor', {
    rule: 'a hint never enters the cursor',
    file: 'client/reader.ts',
    from: 'const upTo = higherOf(after, tracker.stable);',
    to: 'const upTo = higherOf(after, this.#options.early ? (answer?.latest ?? 0n) : tracker.stable);',
    test: ['client/reader.test.ts', 'moves its cursor only to stable numbers'],
    isForSim: true,
  }),
  mutant('hint-needs-a-higher-number', {
    rule: 'each settle is a hint, also that of a lower number',
    file: 'client/reader.ts',
    from: 'return answer.token !== last.token;',
    to: 'return answer.latest > last.latest;',
    test: ['client/reader.test.ts', 'shows records behind an open number at each settle'],
    isForSim: true,
  }),
  mutant('token-ignores-settles', {
    rule: 'the token changes with each settle',
    file: 'alloc/executor.ts',
    from: 'this.#stability.signalOf(operation.counter)',
    to: '0',
    test: ['alloc/api/watch.test.ts', 'ends at each settle behind an open number'],
    isForSim: true,
  }),
  mutant('hint-lost-in-a-takeover', {
    rule: 'a reader whose counter had open numbers reads at once after a takeover',
    file: 'client/reader.ts',
    from: 'return answer.latest !== last.latest && last.latest > (last.stable ?? 0n);',
    to: 'return false;',
    test: ['client/reader.test.ts', 'reads at once after a takeover if numbers were open'],
  }),
  mutant('takeover-wakes-all-early-watches', {
    rule: 'idle early watches are woken one after another',
    file: 'alloc/api/watch.ts',
    from: 'watch.isEarly && !isWithheld',
    to: 'watch.isEarly',
    test: ['alloc/api/watch.test.ts', 'gets its token late after a takeover'],
  }),
  mutant('long-poll-spins-behind-an-open-number', {
    rule: 'a long poll ends when the token differs, not whenever a number is open',
    file: 'alloc/api/watch.ts',
    from: 'answer.token !== token &&',
    to: '',
    test: ['alloc/api/watch.test.ts', 'waits although numbers are open'],
  }),
  mutant('high-cursor-is-echoed', {
    rule: 'a cursor above the counter is never returned as stable',
    file: 'client/reader.ts',
    from: 'throw cursorAheadError({ target, after, latest: answer.latest });',
    to: ';',
    test: ['client/reader.test.ts', 'is rejected by stable, stability and follow'],
    isForSim: true,
  }),
  mutant('outdated-owner-rejects-a-cursor', {
    rule: 'only a STRICT answer rejects a cursor',
    file: 'client/reader.ts',
    from: '{ ...options, strict: true }',
    to: 'options',
    test: ['client/reader.test.ts', 'is accepted if only an outdated owner is below it'],
  }),
  mutant('outdated-owner-rejects-a-watched-cursor', {
    rule: 'only a STRICT answer rejects a cursor',
    file: 'client/reader.ts',
    from: 'options.ask(target, { strict: true })',
    to: 'options.ask(target, {})',
    test: ['client/reader.test.ts', 'is accepted if only an outdated owner is below it'],
  }),
  mutant('high-cursor-ends-a-watch', {
    rule: 'one wrong cursor does not stop the other counters of a watch',
    file: 'client/reader.ts',
    from: 'this.#hasWarned = true;',
    to: 'this.fail(error);',
    test: ['client/reader.test.ts', 'makes a watch warn once'],
  }),
];
