import { existsSync, readFileSync } from 'node:fs';
import { expect } from 'chai';
import { MUTANTS } from '../catalogue.ts';
import { mutate } from '../mutant.ts';
import { sourcePath } from '../workbench.ts';
import { projectRoot } from '../../harness/project-root.ts';

/** Rules that have no mutant, because only real processes can test them. */
const SHOWN_BY_PROCESSES_ONLY: Readonly<Record<string, string>> = {
  26: 'test/live/membership.test.ts quarantines a store and takes its directory away',
};

describe('the mutants', () => {
  it('number more than 150, with unique kebab-case names', () => {
    const names = MUTANTS.map(({ name }) => name);
    expect(new Set(names).size).to.equal(names.length);
    expect(names.length).to.be.greaterThan(150);
    for (const name of names) expect(name).to.match(/^[a-z0-9]+(-[a-z0-9]+)*$/);
  });

  it('each match the source exactly once, change it, and name an existing test file', () => {
    for (const mutant of MUTANTS) {
      const source = readFileSync(sourcePath(projectRoot, mutant), 'utf8');
      expect(mutate(source, mutant), mutant.name).to.not.equal(source);
      expect(existsSync(`${projectRoot}/${mutant.test.file}`), mutant.test.file).to.equal(true);
    }
  });

  it('cover every rule in rules.md, except those that need real processes', () => {
    const text = readFileSync(`${projectRoot}/docs/internals/rules.md`, 'utf8');
    const rows = [...text.matchAll(/^\*\*(\d+a?)\. /gm)].map(([, number]) => number!);
    expect(rows.length).to.be.greaterThan(30);
    const taken = new Set(MUTANTS.flatMap(({ rule }) => rowsIn(rule, 'rules?')));
    expect(rows.filter((row) => !taken.has(row))).to.deep.equal(Object.keys(SHOWN_BY_PROCESSES_ONLY));
  });

  it('cover at least 35 of the Raft hazards', () => {
    const made = new Set(MUTANTS.flatMap(({ rule }) => rowsIn(rule, 'hazards?')));
    expect(made.size).to.be.greaterThan(34);
  });

  it('make mutate throw unless their pattern matches exactly once', () => {
    const mutant = { name: 'm', file: 'x.ts', edits: [{ from: 'if (a > b) return;', to: '' }] };
    expect(mutate('let a; if (a > b)\n    return;\nb();', mutant)).to.equal('let a; \nb();');
    expect(() => mutate('if (a >= b) return;', mutant)).to.throw('mutant m: found 0 times in src/x.ts');
    expect(() => mutate('if (a > b) return; if (a > b) return;', mutant)).to.throw('found 2 times');
  });
});

/** `rules 9, 10: ...` names rows 9 and 10. */
function rowsIn(rule: string, word: string): string[] {
  const [, list = ''] = new RegExp(`\\b${word} ((?:\\d+a?(?:, )?)+)`).exec(rule) ?? [];
  return list.split(', ').filter((row) => row !== '');
}
