import { type Mutant, mutant } from './mutant.ts';

const OWNER_TEST = 'alloc/readers/stability.test.ts';
const FEED_TEST = 'client/feed/feed.test.ts';
const RULE = 'a cursor passes a recent number only with its row';

export const RECENT_MUTANTS: readonly Mutant[] = [
  mutant('reserved-number-is-not-recent', {
    rule: RULE,
    file: 'alloc/readers/reservations.ts',
    from: 'this.#recent.noteReserved(section, claim.slot, seq, now);',
    to: '',
    test: [OWNER_TEST, 'never reports a number as stable while its write can still commit'],
  }),
  mutant('new-owner-names-no-recent-numbers', {
    rule: RULE,
    file: 'alloc/readers/recent-numbers.ts',
    from: 'if (!timeline.isExpired(anyUntil))',
    to: 'if (false)',
    test: [OWNER_TEST, 'include all numbers for one wait after a takeover'],
  }),
  mutant('handoff-without-recent-numbers-names-none', {
    rule: RULE,
    file: 'alloc/readers/recent-numbers.ts',
    from: 'return timeline.current;',
    to: 'return LONG_AGO;',
    test: [OWNER_TEST, 'include all numbers for one wait after a handoff that names none'],
  }),
  mutant('cursor-passes-a-recent-gap', {
    rule: RULE,
    file: 'client/feed/scan.ts',
    from: 'gap === undefined ? this.terms.safe : gap.first - 1n',
    to: 'this.terms.safe',
    test: [FEED_TEST, 'delivers every row from a replica that lags'],
  }),
  mutant('further-read-adds-a-recent-row', {
    rule: 'a page never has a row twice',
    file: 'client/feed/scan.ts',
    from: 'this.terms.recent.some(',
    to: '[].some(',
    test: [FEED_TEST, 'fills its pages from a database that cuts its results'],
  }),
];
