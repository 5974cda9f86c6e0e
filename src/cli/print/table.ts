// Commands that must start quickly avoid this module, because string-width takes 25 ms to load.
import stringWidth from 'string-width';
import type { Format } from './output.ts';

/** Three spaces between columns, as in kubectl, keep values that contain a space readable. */
const GAP = '   ';

/** A table column. An empty cell is shown as '-'. */
export interface TableColumn<Row> {
  readonly title: string;
  /** Only shown with `-o wide`. */
  readonly isWide?: boolean;
  cell(row: Row): string;
}

/** Renders a borderless table. Every line ends with a newline and has no trailing spaces. */
export function renderTable<Row>(
  all: readonly TableColumn<Row>[],
  rows: readonly Row[],
  format: Format = 'table',
): string {
  const columns = all.filter(({ isWide }) => isWide !== true || format === 'wide');
  const lines = [
    columns.map(({ title }) => title),
    ...rows.map((row) => columns.map((column) => sanitize(column.cell(row)))),
  ];
  const widths = columns.map((_, index) =>
    lines.reduce((width, line) => Math.max(width, stringWidth(line[index] ?? '')), 0),
  );
  return lines.map((line) => `${renderLine(line, widths)}\n`).join('');
}

function renderLine(cells: readonly string[], widths: readonly number[]): string {
  return cells
    .map((cell, index) => cell + ' '.repeat((widths[index] ?? 0) - stringWidth(cell)))
    .join(GAP)
    .trimEnd();
}

/** Keeps a cell on its line. Pass a user's key through quoteIfNeeded() first, or two keys could look alike. */
function sanitize(text: string): string {
  const clean = text.replaceAll(/\p{Cc}+/gu, ' ').trim();
  return clean === '' ? '-' : clean;
}
