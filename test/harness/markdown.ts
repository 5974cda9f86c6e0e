/** Returns a Markdown table in the format that the manual uses. */
export function markdownTable(columns: readonly string[], rows: readonly (readonly string[])[]): string {
  const line = (cells: readonly string[]): string => `| ${cells.join(' | ')} |`;
  return [line(columns), `${'|---'.repeat(columns.length)}|`, ...rows.map(line)].join('\n');
}

/** NaN, which stands for a figure that was not measured, is shown as a dash. */
export function showFixed(value: number, digits: number): string {
  return Number.isFinite(value)
    ? value.toLocaleString('en', { minimumFractionDigits: digits, maximumFractionDigits: digits })
    : '-';
}

/** Rounds to three significant digits, because measurements vary between runs by more than that. */
export function showRounded(value: number): string {
  return Number.isFinite(value) ? value.toLocaleString('en', { maximumSignificantDigits: 3 }) : '-';
}
