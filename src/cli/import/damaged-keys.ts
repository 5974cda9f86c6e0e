import { SeqError } from '../../base/errors.ts';
import { quoteName } from '../../base/quote.ts';

/** The bytes 0x80 to 0xbf, which continue a character in UTF-8, as Latin-1 or Windows-1252 shows them. */
const CONTINUATION = '[\\u0080-\\u00bf€‚ƒ„…†‡ˆ‰Š‹ŒŽ‘’“”•–—˜™š›œžŸ]';
const MONTH = '(?:Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec)';

/** What spreadsheets, scripts and database clients make of a key. One such key is enough to stop an import. */
const DAMAGES: readonly (readonly [pattern: RegExp, why: string])[] = [
  [/^-?\d(?:[.,]\d+e[+-]?|e[+-])\d+$/i, 'looks like a number that a spreadsheet has rounded'],
  [/^-?\d+[.,]0+$|^\d{1,3}(?:[,' \u00a0\u202f]\d{3})+$/, 'looks like a number that was reformatted'],
  [
    new RegExp(
      `^(?:\\d\\d?-${MONTH}(?:-\\d+)?|` +
        `${MONTH}-\\d\\d|\\d\\d?([/.])\\d\\d?\\1\\d{4}|\\d\\d?/\\d\\d?/\\d\\d|` +
        `\\d{4}/[1-9]/\\d\\d?|\\d\\d?月\\d\\d?日)$`,
    ),
    'looks like text that a spreadsheet has made a date',
  ],
  [/^\d{4}-\d\d-\d\d 00:00:00$|^\d\d?:\d\d:00 [AP]M$/, 'looks like text that a spreadsheet has made a time'],
  [/^(?:=.*\P{L}|TRUE|FALSE|#{3,}|#N\/A|#[A-Z/0]+[!?])$/u, "looks like a spreadsheet's formula or its result"],
  [
    /^['‘“\t]|^(?:`.*`|b'.*'|ObjectId\(.*\)|\\x(?:[\da-f]{2})+)$|\\u[\da-fA-F]{4}|&(?:amp|quot|#\d+);/,
    'seems to be wrapped in quotes or escapes that are not part of it',
  ],
  [/\?(?![\w-]+=)/, 'has a question mark, which is what a client prints for a character outside its character set'],
  [
    new RegExp(`[ÂÃÄÅÎÏÐÑØÙ]${CONTINUATION}|[à-ï]${CONTINUATION}{2}|ð${CONTINUATION}{3}|√[©®§°∂º±ü]`),
    'looks like UTF-8 that was read in another encoding',
  ],
  [
    /^[\u200b\u200e\u200f\u202a-\u202e]|[\u200b\u200e\u200f\u202a-\u202e]$/,
    'begins or ends with an invisible character',
  ],
  [/\0$/, 'ends with zero bytes, as in a BINARY column (select TRIM(TRAILING 0x00 FROM the column))'],
  [/\p{Cc}\[[\d;]*[mK]|(?:\^\[|\\e|\\033|\\x1b|[←␛])\[[\d;]*[mK]/iu, 'has colour codes, as from grep --color=always'],
  [/(?![\0\b\t-\r])\p{Cc}/u, 'has a control character'],
  [/^0x[\dA-F]{32}$/, 'looks as mysql prints a binary UUID (select BIN_TO_UUID of the column)'],
  [/(?:\.\.\.|…)$/, 'looks shortened'],
];

/** Damage that one key can show by chance. It stops an import only if all keys that it could affect show it. */
const COLUMN_DAMAGES: readonly {
  readonly affects: RegExp;
  readonly shows: (key: string) => boolean;
  readonly why: string;
}[] = [
  {
    affects: /^[1-9]\d{15,}$/,
    // A spreadsheet keeps 15 digits, and JavaScript prints up to 17.
    shows: (key) => /^\d{15}0+$/.test(key) || (key.length > 17 && String(Number(key)) === key),
    why: 'seems to have lost its last digits in a spreadsheet or a script, like every long number in this column',
  },
  { affects: /^/, shows: (key) => /^".*"$/.test(key), why: 'is in quotes, like every key in this column' },
  {
    affects: /^/,
    shows: isTextInHex,
    why: 'is text in hexadecimal, like every key in this column (mysql needs --skip-binary-as-hex)',
  },
  {
    affects: /^/,
    shows: (key) => /^0x(?:[\dA-F]{2})+$/.test(key),
    why:
      'looks as mysql prints bytes, like every key in this column ' +
      '(it needs --skip-binary-as-hex for text, and BIN_TO_UUID for UUIDs)',
  },
  {
    affects: /^/,
    // HEX() prints capitals. In lower case, only the digits of the version and the variant tell a UUID from a hash.
    shows: (key) => /^(?!\d+$)[\dA-F]{32}$|^(?:0x)?[\da-f]{12}[1-8][\da-f]{3}[89ab][\da-f]{15}$/.test(key),
    why: 'looks like a UUID without its dashes, like every key in this column',
  },
];

/**
 * Finds the keys of one table that may differ from the keys that the application uses. Importing such a key would
 * advance the wrong counter, and the right one would restart at 1.
 */
export class DamagedKeys {
  readonly #onWarning: (warning: string) => void;
  readonly #isVerbatim: boolean;
  readonly #reported = new Set<string>();
  /** For each of COLUMN_DAMAGES, the first key that shows it, or false once a key has disproved it. */
  readonly #suspects: ({ readonly key: string; readonly where: string } | false | undefined)[] = [];

  /** With `isVerbatim`, damaged keys are accepted, and the first of each kind gets a warning. */
  constructor(onWarning: (warning: string) => void, { isVerbatim }: { readonly isVerbatim: boolean }) {
    this.#onWarning = onWarning;
    this.#isVerbatim = isVerbatim;
  }

  /** Throws INVALID_ARGUMENT if the key looks damaged. */
  check(key: string, where: string): void {
    for (const [pattern, why] of DAMAGES) if (pattern.test(key)) this.report({ key, where }, why);
    for (const [at, { affects, shows }] of COLUMN_DAMAGES.entries())
      if (this.#suspects[at] !== false && affects.test(key))
        this.#suspects[at] = shows(key) && (this.#suspects[at] ?? { key, where });
  }

  /** Call after the last row. Throws INVALID_ARGUMENT if the whole column looks damaged. */
  finish(): void {
    for (const [at, { why }] of COLUMN_DAMAGES.entries()) {
      const suspect = this.#suspects[at];
      if (suspect) this.report(suspect, why);
    }
  }

  /** Throws INVALID_ARGUMENT, unless keys are verbatim. */
  report({ key, where }: { readonly key: string; readonly where: string }, why: string): void {
    if (this.#reported.has(why)) return;
    const finding = `${where}: the key ${quoteName(key)} ${why}`;
    if (!this.#isVerbatim)
      throw new SeqError(
        'INVALID_ARGUMENT',
        `${finding}: export it again as plain UTF-8 text, or add --verbatim-keys if the key is right`,
      );
    this.#reported.add(why);
    this.#onWarning(finding);
  }
}

/** Hashes and addresses are written in this way too, but they are not text. A BINARY(n) column pads with zeros. */
function isTextInHex(key: string): boolean {
  if (!/^0x(?:[\da-f]{2})+$/i.test(key)) return false;
  return /^(?:[^\p{Cc}\ufffd]|[\t\r\n])+\0*$/u.test(Buffer.from(key.slice(2), 'hex').toString());
}
