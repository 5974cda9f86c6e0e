import { readFileSync } from 'node:fs';
import { join, posix } from 'node:path';
import { expect } from 'chai';
import { pathsBelow } from './platform.ts';
import { projectRoot } from './project-root.ts';

/** Matches static and dynamic imports, and the URLs of programs that a test starts. */
const REFERENCE = /\b(?:from|import|import\(|new URL\()\s*'(\.[^']+)'/g;

describe('the folders of the tests', () => {
  const folder = join(projectRoot, 'test');
  const files = pathsBelow(folder).filter((name) => /\.(ts|mjs)$/.test(name));

  it('import only their own files, the harness and the product', () => {
    expect(files.length).to.be.above(500);
    expect(files.flatMap((file) => crossingsOf(file, readFileSync(join(folder, file), 'utf8')))).to.deep.equal([]);
  });

  it('leave no file outside a folder', () => {
    expect(files.filter((file) => !file.includes('/'))).to.deep.equal([]);
  });

  for (const [file, path, isAllowed] of [
    ['compat/a.ts', '../jepsen/b.ts', false],
    ['harness/load/a.ts', '../../unit/b.ts', false],
    ['compat/surface/a.ts', '../b.ts', true],
    ['compat/a.ts', '../harness/b.ts', true],
    ['harness/a.ts', '../../src/b.ts', true],
  ] as const) {
    it(`${isAllowed ? 'allow' : 'forbid'} an import of ${path} in ${file}`, () => {
      expect(crossingsOf(file, `import { b } from '${path}';`)).to.have.length(isAllowed ? 0 : 1);
    });
  }
});

/** Returns the references of a file below `test` that lead into another suite. */
function crossingsOf(file: string, text: string): string[] {
  const allowed = [file.split('/')[0], 'harness', '..'];
  return [...text.matchAll(REFERENCE)]
    .map(([, path = '']) => posix.join(posix.dirname(file), path))
    .filter((target) => !allowed.includes(target.split('/')[0]))
    .map((target) => `${file} imports ${target}`);
}
