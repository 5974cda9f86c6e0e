import { createInterface } from 'node:readline';
import { SeqError } from '../base/errors.js';
import { EXIT, RefusedError } from '../daemon/exit.js';
import type { ConnectionArgs } from './connection.js';
import { type Output, print } from './output.js';

/** Who sits in front of the program, if anybody does. */
export interface Terminal {
  /** Somebody can answer a question. */
  readonly isInteractive: boolean;
  /** Somebody watches stderr: then a wait shows how far it is. */
  readonly isWatched: boolean;
  /** Somebody looks at stdout: then it may be cleared and drawn anew. Undefined: nobody does. */
  readonly isScreen?: boolean;
  /** One line of answer, without its end. '' when there will be none. */
  ask(question: string): Promise<string>;
}

export const processTerminal: Terminal = {
  isInteractive: process.stdin.isTTY && process.stderr.isTTY,
  isWatched: process.stderr.isTTY,
  isScreen: process.stdout.isTTY,
  ask: (question) =>
    new Promise((resolve, reject) => {
      // On stderr: stdout is for data, and may be a file.
      const lines = createInterface({ input: process.stdin, output: process.stderr });
      lines.once('SIGINT', () => {
        reject(new SeqError('ABORTED', 'interrupted: nothing was done', { definite: true }));
        lines.close();
      });
      // Ctrl-D is an answer too: no.
      lines.once('close', () => resolve(''));
      lines.question(question, (answer) => {
        resolve(answer.trim());
        lines.close();
      });
    }),
};

/**
 * Resolves when the user means it: said so by a flag, or typed `word` back. Throws RefusedError otherwise, and when nobody
 * is there to be asked. `flag` is the flag that says so.
 */
export async function confirm(
  ask: { readonly consequence: string; readonly word: string; readonly isConfirmed: boolean; readonly flag: string },
  { terminal }: { readonly terminal: Terminal },
): Promise<void> {
  if (ask.isConfirmed) return;
  if (!terminal.isInteractive) throw new RefusedError(`${ask.consequence}; nobody is here to confirm it: give ${ask.flag} to mean it`);
  // In the question, which --quiet does not hush.
  const answer = await terminal.ask(`${ask.consequence}\ntype ${ask.word} to go on: `);
  if (answer !== ask.word) throw new RefusedError(`nothing was done: got '${answer}', not '${ask.word}'`);
}

/**
 * What `--dry-run` of a change prints. All that can be asked was asked by then: what would be refused for its words, or for
 * a name that nobody has, was refused. The leader's last word, as on a quorum, comes only with the change itself.
 */
export function printDryRun(
  { output }: Voices,
  args: Pick<ConnectionArgs, 'output'>,
  plan: { readonly command: string; readonly change: string },
): number {
  print(output, args.output, { kind: 'DryRun', body: plan, table: `nothing was done; without --dry-run ${plan.change}\n` });
  return EXIT.ok;
}

/** Where a command speaks. */
export interface Voices {
  readonly output: Output;
  readonly terminal: Terminal;
}
