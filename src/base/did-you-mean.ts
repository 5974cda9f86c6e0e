import editDistance from 'damerau-levenshtein';

/** One typo (insertion, deletion, substitution or transposition) is tolerated per this many letters. */
const LETTERS_PER_TYPO = 3;
/** A prefix of at least this many letters also matches a word. */
const PREFIX_LENGTH_MIN = 2;

/** Returns "unknown command 'sqe'; did you mean seq?", or lists all commands if none is close. */
export function unknownCommand(word: string, commands: readonly string[]): string {
  const suggestion = closest(word, commands);
  return (
    `unknown command '${word}'; ` +
    (suggestion === undefined ? `there are ${commands.join(', ')}` : `did you mean ${suggestion}?`)
  );
}

/** Returns "unknown flag --rat; did you mean --rate?", or lists all flags if none is close. */
export function unknownFlag(word: string, flags: readonly string[]): string {
  const suggestion = closest(word, flags);
  const dashed = flags.map((flag) => `--${flag}`).join(', ');
  const hint = suggestion === undefined ? `there are ${dashed}` : `did you mean --${suggestion}?`;
  return `unknown flag --${word}; ${hint}`;
}

/** Returns the command that `word` is most likely a typo of, or `undefined` if none is close. */
export function closest(word: string, commands: readonly string[]): string | undefined {
  const close = commands
    // The library's memory grows with the square of the length, and such a word is no typo anyway.
    .filter((command) => word.length <= 2 * command.length)
    .map((command) => ({ command, distance: editDistance(word, command).steps }))
    .filter(
      ({ command, distance }) =>
        distance <= Math.max(1, Math.floor(command.length / LETTERS_PER_TYPO)) || isPrefix(word, command),
    );
  return close.sort((one, other) => one.distance - other.distance)[0]?.command;
}

function isPrefix(word: string, command: string): boolean {
  return word.length >= PREFIX_LENGTH_MIN && command.startsWith(word);
}
