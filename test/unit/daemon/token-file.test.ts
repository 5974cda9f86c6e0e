import { createHash } from 'node:crypto';
import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import {
  watchTokenFile,
  lookupIn,
  parseTokens,
  readToken,
  summarizeTokens,
  TOKENS_MAX,
  TOKENS_RELOAD_EVERY_MS,
} from '../../../src/daemon/token-file.ts';
import type { Log } from '../../../src/telemetry/log.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

const hashOf = (token: string): string => createHash('sha256').update(token).digest('hex');
const line = (token: string, who = 'client bob'): string => `${hashOf(token)} ${who}\n`;

describe('a token file', () => {
  it('maps a token to its role and name by its hash, and an unknown token to undefined', () => {
    const lines = parseTokens(`# ours\n\n${line('one')}${line('two', 'monitor   scraper ')}`, 'tokens');
    expect(lookupIn(lines, 'one')).to.deep.equal({ role: 'client', name: 'bob' });
    expect(lookupIn(lines, 'two')).to.deep.equal({ role: 'monitor', name: 'scraper' });
    for (const other of ['', 'thr', 'onee', hashOf('one')]) expect(lookupIn(lines, other), other).to.equal(undefined);
  });

  it('may contain uppercase hashes, comma separators and comments', () => {
    const lines = parseTokens(
      `${hashOf('one').toUpperCase()},Client,bob\n${hashOf('two')} monitor scraper # of Prometheus\n`,
      'tokens',
    );
    expect([lookupIn(lines, 'one'), lookupIn(lines, 'two')]).to.deep.equal([
      { role: 'client', name: 'bob' },
      { role: 'monitor', name: 'scraper' },
    ]);
  });

  it('has a summary that depends on the tokens and their holders, but not on order or spelling', () => {
    const summaryOf = (text: string) => summarizeTokens(parseTokens(text, 'tokens'));
    const both = summaryOf(line('one') + line('two'));
    expect(both.count).to.equal(2);
    expect(summaryOf(`# new\n${line('two')}${hashOf('one').toUpperCase()},Client,bob\n${line('two')}`)).to.deep.equal(
      both,
    );
    for (const second of ['', line('three'), line('two', 'admin bob'), line('two', 'client eve')])
      expect(summaryOf(line('one') + second).checksum, second).not.to.equal(both.checksum);
  });

  it('does not leak a misplaced token in its parse error', () => {
    const token = 'a0'.repeat(32);
    for (const text of [
      `${hashOf('x')} ${token} bob`,
      `${hashOf('x')} client ${token}`,
      `${token}x client bob`,
      `client bob ${token}`,
    ])
      expect(() => parseTokens(text, 'tokens')).to.throw(/^tokens:1: (?!.*a0a0)/);
  });

  for (const [why, text, rule] of [
    [
      'a token in place of its hash',
      'secret-token client bob',
      /^tokens:1: must be the SHA-256 of a token \(64 hex digits\), a role and a name$/,
    ],
    ['an extra field', line('x', 'client bob jr'), /^tokens:1: must be/],
    [
      'an unknown role',
      `\n${line('x', 'root bob')}`,
      /^tokens:2: the role of a token must be client, admin or monitor, got 'root'/,
    ],
    ['a role of a node', line('x', 'store s1'), /got 'store'/],
    ['no name', line('x', 'client'), /the name must be 1 to 63/],
    ['too many tokens', line('x').repeat(TOKENS_MAX + 1), /at most 256 tokens, got 257/],
  ] as const) {
    it(`is refused with ${why}`, () => {
      expect(() => parseTokens(text, 'tokens')).to.throw(rule);
    });
  }

  describe('that changes', () => {
    let folder: string;
    beforeEach(() => (folder = temporaryFolder()));

    /** Starts with the tokens 'one' and 'two'. `put` replaces the file, or deletes it. */
    function watch() {
      const file = join(folder, 'tokens');
      const clock = new VirtualClock();
      const said: string[] = [];
      const log: Log = { write: (level, event) => void said.push(`${level} ${event}`), component: () => log };
      writeFileSync(file, line('one') + line('two'));
      const refusals: (string | undefined)[] = [];
      const { lookup, summary } = watchTokenFile(file, { clock, log, onChecked: (refusal) => refusals.push(refusal) });
      const put = (content: string | Buffer | undefined): void => {
        if (content === undefined) rmSync(file);
        else writeFileSync(file, content);
        clock.advance(2 * TOKENS_RELOAD_EVERY_MS);
      };
      const working = (): string[] => ['one', 'two', 'new'].filter((token) => lookup(token) !== undefined);
      return { put, working, summary, said, refusals };
    }

    for (const [when, content, left, cause] of [
      ['a line is invalid', line('new', '- client bob') + line('two'), ['two'], 'tokens:1: must be'],
      ['its own line is commented out wrongly', `${line('two')}//${line('one')}`, ['two'], 'tokens:2: must be'],
      ['there are too many', line('two').repeat(TOKENS_MAX) + line('new'), ['two'], 'at most 256'],
      ['the encoding is unsupported', Buffer.from(line('two'), 'utf16le'), [], 'unsupported encoding'],
      ['the file is gone', undefined, [], 'cannot be read'],
    ] as const)
      it(`revokes a token if ${when}, logs one error, and recovers`, () => {
        const { put, working, summary, said, refusals } = watch();
        put(content);
        expect([working(), summary().count]).to.deep.equal([left, left.length]);
        expect(said).to.deep.equal(['info tokensReplaced', 'error tokensRefused']);
        expect(refusals.at(-1)).to.include(cause);
        put(line('new'));
        expect([working(), refusals.at(-1)]).to.deep.equal([['new'], undefined]);
      });

    it('may have a comment in another encoding', () => {
      const { put, working, refusals } = watch();
      put(Buffer.from(`# für Jörg\n${line('new')}`, 'latin1'));
      expect([working(), refusals.at(-1)]).to.deep.equal([['new'], undefined]);
    });
  });
});

describe('readToken', () => {
  const TOKEN = 'Secret-token.of~bob+/==';
  const folder = temporaryFolder();
  const file = join(folder, 'token');

  for (const [how, bytes] of [
    ['with no other text', TOKEN],
    ['with a trailing newline', `${TOKEN}\n`],
    ['with CRLF and a byte-order mark', `\uFEFF${TOKEN}\r\n`],
    ['in UTF-16, as PowerShell writes it', Buffer.from(`\uFEFF${TOKEN}\r\n`, 'utf16le')],
    ['below a comment', `# of bob, until May\n\n${TOKEN}\n`],
    ['before a comment', `${TOKEN} # of bob\n`],
    ['in quotes', `"${TOKEN}"\n`],
    ['written as an Authorization header', `Authorization: Bearer ${TOKEN}\n`],
  ] as const) {
    it(`reads a token ${how}`, () => {
      writeFileSync(file, bytes);
      expect(readToken(file)).to.equal(TOKEN);
    });
  }

  for (const [why, text, rule] of [
    ['no token', '\n# none\n', 'it holds none'],
    ['two tokens', `${TOKEN}\n${TOKEN}\n`, '2 lines have content'],
    ['text after the token', `${TOKEN} of bob\n`, 'a token must be 1 to 256 of'],
    ['an assignment', `TOKEN="${TOKEN}"\n`, 'a token must be 1 to 256 of'],
    ['non-ASCII characters', `${TOKEN}ü\n`, 'a token must be 1 to 256 of'],
  ] as const) {
    it(`throws for a file with ${why}, naming the file but not its content`, () => {
      writeFileSync(file, text);
      expect(() => readToken(file))
        .to.throw(`the token file '${file}' must hold one token and nothing else: ${rule}`)
        .with.property('message')
        .that.does.not.include(TOKEN);
    });
  }
});
