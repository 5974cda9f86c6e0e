import { invalid, show } from '../../base/errors.ts';

/** The exports that keep every value intact. */
export const EXPORT_ADVICE = 'export the table with psql --csv -c "SELECT ..." or mysql -B -e "SELECT ..."';

/** A row with bars in its values is rejected above this many bars, because each one is tried as a separator. */
const BARS_MAX = 100;
const BORDER = /^\+?-{3,}(?:\+-{3,})+\+?\s*$/;
/** The row count of psql, in any language, and of mysql. */
const FOOTER = /^\((\d+) ?\p{L}[^|]*\)\s*$|^(\d+) rows? in set\b/u;
/** Blank lines, and the timings and prompts of a copied session. */
const SESSION_LINE = /^(?:\s*$|Time: |Bye$|\w+=\*?[#>]|(?:mysql|\w+ \[.*\])>)/;

/** A line of each layout that cannot be read. None of them is a valid row of another layout. */
const OTHER_LAYOUTS: readonly (readonly [line: RegExp, description: string])[] = [
  [/^\*+ 1\. row \*+$/, "a line for each column, as from mysql's \\G"],
  [/^(?:\W{1,2}\[ RECORD 1 \]\W*|\* Record 1)$/, "a line for each column, as from psql's \\x"],
  [/^[\u2500-\u257f][\u2500-\u257f ]{4,}$/, 'borders of box-drawing characters'],
  [/^\|?[ :]*-+[ :]*[|,;\t][-|,;\t :]*$/, 'a rule below its header, as in Markdown'],
  [/^-+ +-[- ]*$/, 'columns that only spaces separate'],
];

/** Throws INVALID_ARGUMENT if the first lines of a table show a layout that cannot be read. */
export function rejectOtherLayouts(lines: readonly string[], name: string): void {
  for (const [pattern, description] of OTHER_LAYOUTS)
    if (lines.some((line) => pattern.test(line.trim()))) throw invalid(`${name} has ${description}: ${EXPORT_ADVICE}`);
}

/** True if a table begins at this line: with its top border in mysql, or with its underlined header in psql. */
export function beginsAlignedTable(lines: readonly string[], at: number): boolean {
  const [line = '', next = ''] = lines.slice(at, at + 2);
  return BORDER.test(line) ? next.startsWith('|') : line.includes('|') && next.startsWith('-') && BORDER.test(next);
}

/** Splits the lines of the padded tables that psql and mysql print by default. Neither quotes its values. */
export class AlignedTable {
  /** The columns' widths in terminal cells, without the space before each bar. */
  #widths: readonly number[] = [];
  #isBoxed = false;
  #rowCount = 0;
  #isAtBorder = false;
  #endsWithPlus = false;
  #hasEnded = false;

  /** False if no bottom border or row count follows the last row. */
  get hasEnded(): boolean {
    return this.#hasEnded;
  }

  /** Returns no fields for a line that is no row. Throws INVALID_ARGUMENT for an ambiguous row or a wrong row count. */
  fieldsOf(line: string, where: string): string[] {
    if (SESSION_LINE.test(line) && !line.includes(' | ')) return [];
    const footer = FOOTER.exec(line);
    if (footer !== null) {
      if (Number(footer[1] ?? footer[2]) !== this.#rowCount)
        throw invalid(`${where}: the table has ${this.#rowCount} rows, but ends with ${show(line)}: ${EXPORT_ADVICE}`);
      this.#hasEnded = true;
      return [];
    }
    if (BORDER.test(line)) {
      this.#widths = (line.match(/-+/g) ?? []).map((dashes) => dashes.length - 1);
      this.#isBoxed = line.startsWith('+');
      if (!this.#isBoxed) this.#rowCount = 0;
      this.#hasEnded = this.#isBoxed;
      this.#isAtBorder = true;
      return [];
    }
    this.#rowCount = this.#isAtBorder ? 1 : this.#rowCount + 1;
    [this.#isAtBorder, this.#hasEnded] = [false, false];
    const inner = this.#isBoxed ? /^\|(.*) \|\s*$/s.exec(line)?.[1] : line;
    const fields = inner === undefined ? undefined : split(inner, this.#widths);
    // psql continues a value of the last column on a line whose other columns are blank.
    const isContinuation = this.#endsWithPlus && /^ +\|/.test(line);
    this.#endsWithPlus = line.endsWith('+');
    if (fields === undefined || isContinuation)
      throw invalid(`${where}: ${show(line)} does not fit the columns; if a value has a line break, ${EXPORT_ADVICE}`);
    // Only numbers are padded on the left. Other leading spaces belong to the value.
    return fields.map((field) => field.replace(/^ +(?=-?[\d.]+$)|^ /, '').replace(/(?<! ) +$/, ''));
  }
}

/** If values contain bars, the widths show which bars are separators. Returns `undefined` if they leave a doubt. */
function split(line: string, widths: readonly number[]): string[] | undefined {
  const parts = line.split(/ \|(?= |$)/);
  if (widths.length === 0 || parts.length === widths.length) return parts;
  if (parts.length > BARS_MAX) return undefined;
  const fields: string[] = [];
  let rest = line;
  for (const width of widths.slice(0, -1)) {
    // Clients disagree on the width of other characters than ASCII, but none gives them more cells than bytes.
    const ends = [...rest.matchAll(/ \|(?= |$)/g)].map(({ index }) => rest.slice(0, index));
    const [field, rival] = ends.filter((text) => leastWidthOf(text) <= width && width <= Buffer.byteLength(text));
    if (field === undefined || rival !== undefined) return undefined;
    fields.push(field);
    rest = rest.slice(field.length + 2);
  }
  return [...fields, rest];
}

function leastWidthOf(text: string): number {
  return text
    .replaceAll(/[\p{M}\p{C}]/gu, '')
    .replaceAll(/[\u3041-\u9fff\uac00-\ud7a3]/g, '..')
    .replaceAll(/./gsu, '.').length;
}
