import { type Mutant, mutant } from './mutant.ts';

const FEED_TEST = 'client/feed/feed.test.ts';
const PURGE_RULE = 'a device that has missed a purge starts again';

/** Seeded bugs by which a feed would trust a position that is not its own. */
export const POSITION_MUTANTS: readonly Mutant[] = [
  mutant('position-is-a-bare-number', {
    rule: 'a feed with early rows accepts only a resume, or 0',
    file: 'client/feed/position.ts',
    from: 'feed.early && position.cursor > 0n && !isResumeText(given)',
    to: 'false',
    test: [FEED_TEST, 'refuses a bare number with early rows'],
  }),
  mutant('position-of-another-id', {
    rule: 'a resume names its id',
    file: 'client/feed/position.ts',
    from: 'position.checksum !== undefined && position.checksum !== feed.checksum',
    to: 'false',
    test: [FEED_TEST, "makes a device start again that sends another id's resume"],
  }),
  mutant('position-at-present-passes-recent-numbers', {
    rule: 'the present is below the recent numbers',
    file: 'client/feed/device-reader.ts',
    from: '(this.#namedIn(first)[0]?.first ?? latest + 1n) - 1n',
    to: 'latest',
    test: [FEED_TEST, 'starts a device below the recent numbers'],
  }),
  mutant('position-ignores-the-purge-of-a-raise', {
    rule: PURGE_RULE,
    file: 'client/feed/device-reader.ts',
    from: 'this.#purged = higherOf(this.#purged, purged);',
    to: '',
    test: [FEED_TEST, 'makes a device start again that has missed a purge'],
  }),
  mutant('position-ignores-a-purge-during-the-read', {
    rule: PURGE_RULE,
    file: 'client/feed/device-reader.ts',
    from: 'await this.#askForPurge(scan);',
    to: '',
    test: [FEED_TEST, 'notices a purge between the raise and the read'],
  }),
  mutant('position-accepts-a-purge-above-the-stable-number', {
    rule: PURGE_RULE,
    file: 'client/feed/paging.ts',
    from: 'purged < safe ? purged : safe',
    to: 'purged',
    test: [FEED_TEST, 'judges a purge above the stable number only once that has passed it'],
  }),
  mutant('position-restarts-for-a-purge-above-the-stable-number', {
    rule: 'a purge is judged only once the stable number has passed it',
    file: 'client/feed/paging.ts',
    from: 'return purged <= safe &&',
    to: 'return',
    test: [FEED_TEST, 'judges a purge above the stable number only once that has passed it'],
  }),
  mutant('position-moves-after-a-skipping-read', {
    rule: 'a read that has skipped rows never moves the cursor',
    file: 'client/feed/paging.ts',
    from: 'scan.terms.cursor === this.#cursor ? scan.passed : this.#cursor',
    to: 'scan.passed',
    test: ['client/feed/paging.test.ts', 'keeps the cursor below a gap that a scan has skipped'],
  }),
];
