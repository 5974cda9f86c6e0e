import { existsSync, readdirSync, readFileSync } from 'node:fs';
import { expect } from 'chai';
import { pathsBelow } from '../harness/platform.ts';
import { COMMANDS } from '../harness/interfaces/commands.ts';

const PAGES = [
  ...readdirSync('.'),
  ...['docs', 'examples'].flatMap((folder) => pathsBelow(folder).map((name) => `${folder}/${name}`)),
].filter((name) => name.endsWith('.md') && name !== 'CHANGELOG.md');
/**
 * A command at the beginning of a line of code, or of a part of it: after variables, npx or bin/, sudo, with flags
 * before it, `&&`, `|` or `$(`.
 */
const COMMAND = new RegExp(
  String.raw`(?:^|&&|\||\$\()\s*(?:[A-Z_]+=\S+ )*(?:sudo )?(?:npx |bin\/)?` +
    String.raw`(?:seqctl|seqsvr) (?:--[a-z-]+ \S+ )*([a-z][^\n|;&)]*)`,
  'gm',
);

describe('commands in the documents', () => {
  const texts = PAGES.map((page) => ({ page, text: readFileSync(page, 'utf8') }));

  it('use only npm scripts that package.json defines', () => {
    const { scripts } = JSON.parse(readFileSync('package.json', 'utf8'));
    const named = texts.flatMap(({ page, text }) =>
      [...text.matchAll(/npm run (?:--silent )?([a-z][\w:-]*)/g)].map(([, name]) => ({ page, name: name! })),
    );
    expect(named.length).to.be.greaterThan(15);
    for (const { page, name } of named) expect(scripts, `${page}: npm run ${name}`).to.have.property(name);
  });

  it('run only TypeScript programs that exist', () => {
    const named = texts.flatMap(({ page, text }) =>
      [...text.matchAll(/\b(?:node|npx mocha) ((?:src|test|examples|scripts)\/[\w/.-]+\.ts)/g)].map(([, name]) => ({
        page,
        name: name!,
      })),
    );
    expect(named.length).to.be.greaterThan(0);
    for (const { page, name } of named) expect(existsSync(name), `${page}: ${name}`).to.equal(true);
  });

  it('use only seqctl commands and flags that exist', async function () {
    this.timeout(60_000);
    const helps = new Map<string, Promise<string>>();
    let count = 0;
    for (const { page, text } of texts) {
      for (const [, line = ''] of codeOf(text).matchAll(COMMAND)) {
        const path = commandIn(line);
        const key = path.join(' ');
        helps.set(key, helps.get(key) ?? helpOf(path));
        const help = await helps.get(key)!;
        count++;
        for (const [, flag = ''] of line.matchAll(/(?:^|[\s[])(--[a-z][a-z-]*|-[a-z]\b)/g)) {
          const known = flag.replace(/^--no-/, '--');
          expect(help.includes(flag) || help.includes(known), `${page}: '${line.trim()}' has ${flag}`).to.equal(true);
        }
      }
    }
    expect(count).to.be.greaterThan(40);
  });
});

/** What stands in backticks or in a block, for a sentence may speak of seqsvr too. */
function codeOf(markdown: string): string {
  const blocks = [...markdown.matchAll(/^ *```[a-z]*\n([\s\S]*?)^ *```/gm)].map(([, text]) => text);
  const spans = [...markdown.replaceAll(/^ *```[\s\S]*?^ *```/gm, '').matchAll(/`([^`\n]+)`/g)].map(([, text]) => text);
  return [...blocks, ...spans].join('\n').replaceAll(/(^|\s)#.*$/gm, '');
}

/** The words of the tree that a line begins with. Throws for a word that should be one and is not. */
function commandIn(line: string): string[] {
  const [group = '', word = ''] = line.trim().split(/\s+/);
  const below = COMMANDS[group];
  if (below === undefined) throw new Error(`'${line.trim()}': there is no command ${group}`);
  if (below.length === 0 || !/^[a-z]/.test(word)) return [group];
  const words = word.replace(/[^a-z|-].*$/, '').split('|');
  for (const one of words)
    if (!below.includes(one)) throw new Error(`'${line.trim()}': ${group} has no command ${one}`);
  return [group, words[0]!];
}

async function helpOf(path: readonly string[]): Promise<string> {
  let help = '';
  const realLog = console.log;
  console.log = (text: string) => void (help += `${text}\n`);
  try {
    const { runProgram } = await import('../../src/cli/program.ts');
    const talk = (line: string): void => void (help += `${line}\n`);
    await runProgram([...path, '--help'], { name: 'seqctl', output: { out: (text) => void (help += text), talk } });
    return help;
  } finally {
    console.log = realLog;
  }
}
