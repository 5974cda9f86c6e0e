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
    .map((command) => ({ command, distance: editDistance(word, command) }))
    .filter(
      ({ command, distance }) =>
        distance <= Math.max(1, Math.floor(command.length / LETTERS_PER_TYPO)) || isPrefix(word, command),
    );
  return close.sort((one, other) => one.distance - other.distance)[0]?.command;
}

function isPrefix(word: string, command: string): boolean {
  return word.length >= PREFIX_LENGTH_MIN && command.startsWith(word);
}

/** Edit distance with transpositions of adjacent letters (optimal string alignment). */
function editDistance(one: string, other: string): number {
  let beforeLast: number[] = [];
  let last = Array.from({ length: other.length + 1 }, (_, column) => column);
  for (let row = 1; row <= one.length; row += 1) {
    const current = [row];
    for (let column = 1; column <= other.length; column += 1) {
      const isSame = one[row - 1] === other[column - 1];
      const isSwap = one[row - 1] === other[column - 2] && one[row - 2] === other[column - 1];
      current.push(
        Math.min(
          at(last, column) + 1,
          at(current, column - 1) + 1,
          at(last, column - 1) + (isSame ? 0 : 1),
          isSwap && row > 1 && column > 1 ? at(beforeLast, column - 2) + 1 : Number.POSITIVE_INFINITY,
        ),
      );
    }
    beforeLast = last;
    last = current;
  }
  return at(last, other.length);
}

function at(counts: readonly number[], index: number): number {
  return counts[index] ?? Number.POSITIVE_INFINITY;
}
