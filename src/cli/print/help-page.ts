/** The maximum line length of a help page, in characters. */
export const LINE_WIDTH_MAX = 120;

/** The order of the parts of a help page. Unlisted titles take the position of ''. */
const PART_ORDER = [
  'Examples:',
  'Commands:',
  'Advanced commands:',
  'Positionals:',
  'Options:',
  '',
  'Connection:',
  'Output:',
  'General:',
];

/** Reorders the parts of a yargs help page and appends the related commands. `everyday` commands are listed apart. */
export function helpPage(text: string, seeAlso: readonly string[], everyday?: readonly string[]): string {
  const parts = text
    .trimEnd()
    .split('\n\n')
    .flatMap((part) => (everyday === undefined ? part : splitCommands(part, everyday)));
  const isTitled = (part: string): boolean => /^[A-Z][A-Za-z ]*:\n/.test(part);
  const first = parts.findIndex(isTitled);
  const last = parts.findLastIndex(isTitled);
  const titled = parts.slice(first, last + 1).sort((one, other) => rankOf(one) - rankOf(other));
  const page = [...parts.slice(0, first), ...titled, ...parts.slice(last + 1), wrapList('See also: ', seeAlso)];
  return `${page.join('\n\n')}\n`;
}

function splitCommands(part: string, everyday: readonly string[]): string[] {
  // The further lines of a wrapped entry are indented more deeply.
  const [title, ...entries] = part.split(/\n(?= {2}\S)/);
  if (title !== 'Commands:') return [part];
  const first = entries.filter((entry) => everyday.includes(entry.trim().split(/\s+/)[1] ?? ''));
  const rest = entries.filter((entry) => !first.includes(entry));
  return [[title, ...first].join('\n'), ['Advanced commands:', ...rest].join('\n')];
}

function rankOf(part: string): number {
  const rank = PART_ORDER.indexOf(part.slice(0, part.indexOf('\n')));
  return rank === -1 ? PART_ORDER.indexOf('') : rank;
}

/** Formats a comma-separated list after a title, wrapped at LINE_WIDTH_MAX. */
function wrapList(title: string, words: readonly string[]): string {
  const lines = [title];
  for (const [at, word] of words.entries()) {
    const text = at === words.length - 1 ? word : `${word}, `;
    const line = lines.at(-1) ?? '';
    if (line.length + text.trimEnd().length <= LINE_WIDTH_MAX) lines[lines.length - 1] = line + text;
    else lines.push(`${' '.repeat(title.length)}${text}`);
  }
  return lines.map((line) => line.trimEnd()).join('\n');
}

/** Extracts the flag names from a help page, without their dashes. */
export function flagsIn(help: string): string[] {
  return [...help.matchAll(/^ +(?:-\w, )?--([a-z][\w-]*)/gm)].map(([, flag = '']) => flag);
}
