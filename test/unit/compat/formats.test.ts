import { spawnSync } from 'node:child_process';
import { readFileSync } from 'node:fs';
import { expect } from 'chai';
import { RELEASED_COMMIT } from '../../compat/released.js';

/** `| log chunk | 2 | \`81356cf\` | \`store/storage/log-chunk.ts:FORMAT\` |` */
const ROW = /^\| .+ \| (\d+) \| `([0-9a-f]{7})` \| `([\w/-]+\.ts):(\w+)` \|$/gm;

describe('the table of formats', () => {
  const rows = [...readFileSync('docs/compatibility.md', 'utf8').matchAll(ROW)].map(([, version = '', commit = '', file = '', name = '']) => ({
    version,
    commit,
    file,
    name,
  }));

  it('has the version that the source has: a new one needs a line of its own', () => {
    expect(rows).to.have.length.greaterThan(10);
    for (const { version, file, name } of rows) {
      const isLast = rows.findLast((row) => row.file === file && row.name === name)?.version === version;
      if (isLast) expect(readFileSync(`src/${file}`, 'utf8'), `${file}: ${name}`).to.match(new RegExp(`\\b${name}(: | = )('.* )?${version}\\b`));
    }
  });

  it('names commits of the history', function () {
    const isThere = (commit: string): boolean => spawnSync('git', ['cat-file', '-e', `${commit}^{commit}`]).status === 0;
    // A shallow clone has not all of it.
    if (!isThere(RELEASED_COMMIT)) this.skip();
    for (const { commit } of rows) expect(isThere(commit), commit).to.equal(true);
  });
});
