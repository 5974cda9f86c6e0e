import { readFileSync } from 'node:fs';
import { expect } from 'chai';

/** `| log chunk | 2 | 0.1.0 | \`store/storage/log-chunk.ts:FORMAT\` |` */
const ROW = /^\| .+ \| (\d+) \| (\d+\.\d+\.\d+) \| `([\w/-]+\.ts):(\w+)` \|$/gm;

describe('the table of formats in compatibility.md', () => {
  const rows = [...readFileSync('docs/reference/compatibility.md', 'utf8').matchAll(ROW)].map(
    ([, version = '', release = '', file = '', name = '']) => ({
      version,
      release,
      file,
      name,
    }),
  );

  it('lists the version in the source as the latest version of each format', () => {
    expect(rows).to.have.length.greaterThan(10);
    for (const { version, file, name } of rows) {
      const isLast = rows.findLast((row) => row.file === file && row.name === name)?.version === version;
      if (isLast)
        expect(readFileSync(`src/${file}`, 'utf8'), `${file}: ${name}`).to.match(
          new RegExp(`\\b${name}(: | = )('.* )?${version}\\b`),
        );
    }
  });

  it('names only releases that are in CHANGELOG.md', () => {
    const headings = readFileSync('CHANGELOG.md', 'utf8').split('\n');
    for (const { release } of rows) expect(headings).to.include(`## ${release}`);
  });
});
