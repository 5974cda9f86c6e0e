// Turns the output of `go doc -all` into a Markdown page, because Go has no tool of its own that writes static pages.

const DECLARATION = /^(?:func (?:\(\w+ \*?(\w+).*?\) )?(\w+)|type (\w+)|(?:const|var) (\w*))/;
const SECTION = /^[A-Z]+$/;
/** `go doc` indents a comment by four spaces, and code by tabs. */
const COMMENT_INDENT = '    ';

/** Returns the page, and the public names that have no comment. */
export function goReference(text: string): { page: string; undocumented: string[] } {
  const lines = ['# Go API reference', ''];
  const undocumented: string[] = [];
  const [introduction = '', ...entries] = text
    .replace(/^package .*\n/, '')
    .split(/\n(?=func |type |const |var |[A-Z]+\n)/);
  lines.push(escaped(introduction.trim()), '');
  for (const entry of entries) {
    const [first = '', ...rest] = entry.trim().split('\n');
    if (SECTION.test(first)) {
      lines.push(`## ${first[0]}${first.slice(1).toLowerCase()}`, '');
      continue;
    }
    const [, receiver, functionName, typeName, valueName] = DECLARATION.exec(first) ?? [];
    const name = [receiver, functionName ?? typeName ?? valueName].filter(Boolean).join('.');
    const commentAt = [...rest, COMMENT_INDENT].findIndex((line) => line.startsWith(COMMENT_INDENT));
    const [code, comment] = [[first, ...rest.slice(0, commentAt)], rest.slice(commentAt)];
    if (comment.length === 0) undocumented.push(...(name === '' ? undocumentedIn(code) : [name]));
    if (name !== '') lines.push(`${receiver === undefined ? '###' : '####'} ${name}`, '');
    const prose = comment.map((line) => line.slice(COMMENT_INDENT.length));
    lines.push('```go', ...code, '```', '', ...prose.map((line) => (/^\s/.test(line) ? line : escaped(line))), '');
  }
  return { page: lines.join('\n'), undocumented };
}

/** A group of constants or variables may have a comment for each instead of one for all. */
function undocumentedIn(group: readonly string[]): string[] {
  return group.flatMap((line, at) => (/^\t[A-Z]/.test(line) && !group[at - 1]?.startsWith('\t//') ? line.trim() : []));
}

function escaped(prose: string): string {
  return prose.replaceAll(/[*_[\]]/g, String.raw`\$&`).replaceAll('<', '&lt;');
}
