/** A flag as the help of a command has it. */
export interface Flag {
  /** One letter. Undefined: there is none. */
  readonly letter: string | undefined;
  /** The variable that sets it, too. */
  readonly variable: string | undefined;
  /** What yargs says of it in brackets: `string`, `required`, `default: "5s"`. */
  readonly marks: ReadonlySet<string>;
  readonly choices: readonly string[];
}

/** What a script may say to a command. */
export interface HelpPage {
  /** `<uid>` must be there, `[name]` may. */
  readonly words: readonly string[];
  readonly flags: ReadonlyMap<string, Flag>;
}

/** Reads a page that `--help` prints. Pure. */
export function readHelp(text: string): HelpPage {
  const [usage = '', ...lines] = text.split('\n');
  const flags = new Map<string, Flag>();
  // An entry goes on over lines that begin with more room than a flag has.
  for (const entry of lines.join('\n').split(/\n(?= {2,6}-)|\n\n/)) {
    const [, letter, name] = /^ +(?:-(\w), )?--([\w-]+) /.exec(entry) ?? [];
    if (name === undefined) continue;
    const marks = [...entry.replaceAll(/\s+/g, ' ').matchAll(/\[(.+?)\]/g)].map(([, mark = '']) => mark);
    const listed = marks.find((mark) => mark.startsWith('choices: '));
    flags.set(name, {
      letter,
      variable: marks.find((mark) => mark.startsWith('env '))?.slice('env '.length),
      marks: new Set(marks.filter((mark) => !/^(env|choices:) /.test(mark))),
      choices: [...(listed ?? '').matchAll(/"(.+?)"/g)].map(([, choice = '']) => choice),
    });
  }
  return { words: usage.match(/[<[].+?[>\]]/g) ?? [], flags };
}

/** What a script can no longer say, a line each. Pure. */
export function lostSince(before: HelpPage, now: HelpPage): string[] {
  const words = now.words.flatMap((word, at) => {
    const earlier = before.words[at];
    return word === earlier || word.startsWith('[') ? [] : [`${word} must be given, and was ${earlier ?? 'not there'}`];
  });
  const gone = before.words.slice(now.words.length).map((word) => `${word} is gone`);
  const flags = [...before.flags].flatMap(([name, flag]) =>
    lostOf(flag, flagIn(now, name)).map((what) => `--${name} ${what}`),
  );
  const demanded = [...now.flags].filter(([name, { marks }]) => marks.has('required') && !before.flags.has(name));
  return [...words, ...gone, ...flags, ...demanded.map(([name]) => `--${name} must be given, and was not there`)];
}

/** For a command on a counter, --key is also --tls-key, and the help lists their variable only with the latter. */
function flagIn({ flags }: HelpPage, name: string): Flag | undefined {
  const flag = flags.get(name);
  return flag && name === 'key' ? { ...flag, variable: flag.variable ?? flags.get('tls-key')?.variable } : flag;
}

function lostOf(before: Flag, now: Flag | undefined): string[] {
  if (now === undefined) return ['is gone'];
  const marks = [...before.marks]
    .filter((mark) => mark !== 'required' && !now.marks.has(mark))
    .map((mark) => `is no longer '${mark}'`);
  const choices = before.choices
    .filter((choice) => now.choices.length > 0 && !now.choices.includes(choice))
    .map((choice) => `no longer takes ${choice}`);
  return [
    ...marks,
    ...choices,
    ...(before.letter === undefined || before.letter === now.letter ? [] : [`is no longer -${before.letter}`]),
    ...(before.variable === undefined || before.variable === now.variable
      ? []
      : [`is no longer set by ${before.variable}`]),
    ...(now.marks.has('required') && !before.marks.has('required') ? ['must be given now'] : []),
    ...(now.choices.length > 0 && before.choices.length === 0 ? ['takes only some values now'] : []),
  ];
}
