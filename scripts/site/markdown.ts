// Adapts a page to the site's generator. The pages are written in GitHub's Markdown, and it reads Python's.

const FENCE = /^\s*(```+)/;
const ITEM = /^( *)([-*]|\d+\.) +/;
const LINK = /(?<=\]\()[^)\s]+(?=\))/g;
/** Python's Markdown nests by this many spaces, whatever the width of a list's marker. */
const LEVEL_WIDTH = 4;

/** Returns the page with the indentation and blank lines that its lists need, and each link passed through `relink`. */
export function adaptPage(text: string, relink: (link: string) => string): string {
  const lines = [];
  /** The column at which the text of each open list item begins. */
  const columns: number[] = [];
  let fence: string | undefined;
  let hasBlock = false;
  for (const line of text.split('\n')) {
    const indent = line.search(/\S/);
    const item = fence === undefined ? ITEM.exec(line) : null;
    const depthBefore = columns.length;
    if (fence === undefined && indent >= 0) while (indent < (columns.at(-1) ?? 0)) columns.pop();
    const opens = fence === undefined ? FENCE.exec(line)?.[1] : undefined;
    // Only a further item of the same simple list may follow the line before it directly.
    if (item !== null && (hasBlock || columns.length + 1 !== depthBefore)) lines.push('');
    if (item !== null || indent < 0 || opens !== undefined) hasBlock = item === null;
    if (item === null && columns.length < depthBefore) lines.push('');
    const own = line.slice(columns.at(-1) ?? 0);
    const isCode = fence !== undefined || opens !== undefined;
    lines.push(indent < 0 ? '' : ' '.repeat(LEVEL_WIDTH * columns.length) + (isCode ? own : adaptText(own, relink)));
    if (item !== null) columns.push(item[0].length);
    if (opens !== undefined) fence = opens;
    else if (line.trim() === fence) fence = undefined;
  }
  return lines.join('\n');
}

/** In a table, GitHub needs a backslash before a pipe even inside code, where Python's Markdown would show it. */
function adaptText(line: string, relink: (link: string) => string): string {
  return line.replace(LINK, relink).replaceAll(/`[^`]*`/g, (code) => code.replaceAll(String.raw`\|`, '|'));
}
