import { createInterface } from 'node:readline';
import { SeqError } from '../../base/errors.ts';
import { EXIT, RefusedError } from '../../daemon/exit.ts';
import { escapeControls, type Format, type Output, print } from './output.ts';

/** The input and output of a command, like kubectl's IOStreams. */
export interface Streams {
  readonly output: Output;
  readonly terminal: Terminal;
}

/** The user's terminal, if there is one. */
export interface Terminal {
  /** True if the user can answer a prompt. */
  readonly isInteractive: boolean;
  /** True if stderr is a terminal, which enables progress messages. */
  readonly isWatched: boolean;
  /** True if stdout is a terminal, which may be cleared and redrawn. */
  readonly isScreen?: boolean;
  /** Prompts for one line and returns it without the newline. Returns '' at the end of input. */
  ask(question: string): Promise<string>;
}

export const processTerminal: Terminal = {
  isInteractive: process.stdin.isTTY && process.stderr.isTTY,
  isWatched: process.stderr.isTTY,
  isScreen: process.stdout.isTTY,
  ask: (question) =>
    new Promise((resolve, reject) => {
      // Prompt on stderr, because stdout carries results and may be redirected.
      const lines = createInterface({ input: process.stdin, output: process.stderr });
      lines.once('SIGINT', () => {
        reject(new SeqError('ABORTED', 'interrupted: nothing was done', { definite: true }));
        lines.close();
      });
      // Ctrl-D declines.
      lines.once('close', () => resolve(''));
      lines.question(escapeControls(question), (answer) => {
        resolve(answer.trim());
        lines.close();
      });
    }),
};

/**
 * Resolves if the user passed `flag` or types `word` at the prompt. Throws RefusedError for any other answer, or if
 * there is no terminal.
 */
export async function confirm(
  ask: { readonly consequence: string; readonly word: string; readonly isConfirmed: boolean; readonly flag: string },
  { terminal }: { readonly terminal: Terminal },
): Promise<void> {
  if (ask.isConfirmed) return;
  if (!terminal.isInteractive)
    throw new RefusedError(`${ask.consequence}; there is no terminal to confirm on: give ${ask.flag} to proceed`);
  // The consequence is part of the prompt so that --quiet does not hide it.
  const answer = await terminal.ask(`${ask.consequence}\ntype ${ask.word} to continue: `);
  if (answer !== ask.word) throw new RefusedError(`nothing was done: got '${answer}', not '${ask.word}'`);
}

/**
 * Prints the result of `--dry-run`. Arguments and names have been validated by now, but the leader runs its own checks,
 * such as for quorum, only on the real change.
 */
export function printDryRun(
  { output }: Streams,
  args: { readonly output: Format },
  plan: { readonly command: string; readonly change: string },
): number {
  print(output, args.output, {
    kind: 'DryRun',
    body: plan,
    table: `nothing was done; without --dry-run ${plan.change}\n`,
  });
  return EXIT.ok;
}
