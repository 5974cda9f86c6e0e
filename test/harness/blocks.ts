/** One fenced block of a document. */
export interface Block {
  /** The line number of the opening fence, counted from 1. */
  readonly line: number;
  /** The language tag after the opening fence, such as sh, ts or text. */
  readonly language: string;
  readonly text: string;
  /**
   * The reason why the tests do not run this block, or undefined if they run it. It comes from
   * `<!-- not run: REASON -->` on the line before the block, or from `<!-- none run: REASON -->`, which applies to the
   * whole page.
   */
  readonly reason: string | undefined;
}

/**
 * Matches a code block whose paragraphs are copied from a file. It captures the file's path in the project, and the
 * code.
 */
export const EXCERPT = /^<!-- excerpt: (\S+) -->\n```\w+\n(.*?)\n```$/gms;

const NOT_RUN = /^ *<!-- not run: (.+) -->$/;
const NONE_RUN = /^<!-- none run: (.+) -->$/m;

/** Returns every fenced block of a page. Throws if a block has no closing fence. */
export function blocksOf(markdown: string): Block[] {
  const blocks: Block[] = [];
  let fence:
    | { readonly line: number; readonly language: string; readonly reason: string | undefined; readonly from: number }
    | undefined;
  const lines = markdown.split('\n');
  for (const [at, line] of lines.entries()) {
    const mark = /^\s*```(.*)$/.exec(line);
    if (mark === null) continue;
    if (fence === undefined) {
      fence = {
        line: at + 1,
        language: (mark[1] ?? '').trim(),
        reason: NOT_RUN.exec(lines[at - 1] ?? '')?.[1] ?? NONE_RUN.exec(markdown)?.[1],
        from: at + 1,
      };
      continue;
    }
    const { line: first, language, reason } = fence;
    blocks.push({ line: first, language, reason, text: lines.slice(fence.from, at).join('\n') });
    fence = undefined;
  }
  if (fence !== undefined) throw new Error(`the block of line ${fence.line} does not end`);
  return blocks;
}
