import { loadNoun, NOUNS } from '../../../src/cli/command-tree.ts';
import { subcommandsOf } from '../../../src/cli/command.ts';

/** Maps each top-level command, such as `cluster`, to its subcommands. */
export const COMMANDS: Readonly<Record<string, readonly string[]>> = Object.fromEntries(
  await Promise.all(Object.keys(NOUNS).map(async (word) => [word, subcommandsOf(await loadNoun(word))])),
);
