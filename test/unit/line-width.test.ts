import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { projectRoot } from '../harness/project-root.ts';

const COLUMNS_MAX = 120;
const FOLDERS = ['.ci', 'bin', 'deploy', 'examples', 'scripts', 'src', 'test', 'tools'];
/** Prose, data and what a tool has written. */
const NOT_CODE = [
  /\.(md|jsonl?|svg|png)$/,
  /(^|\/)(node_modules|__pycache__|go\.sum)$/,
  /^src\/rpc\/gen$/,
  /^test\/conformance\/scenarios$/,
  /^test\/fuzz\/corpus$/,
  /^examples\/java\/target$/,
];

describe('the code of the project', () => {
  it(`has no line of more than ${COLUMNS_MAX} columns`, () => {
    const topFiles = readdirSync(projectRoot).filter((name) => name.endsWith('.yaml'));
    const files = [...topFiles, ...FOLDERS.flatMap(codeFilesIn)];
    expect(files).to.include.members(['buf.yaml', 'deploy/docker/Dockerfile', 'src/client/client.ts']);
    expect(files.flatMap(wideLinesOf)).to.deep.equal([]);
  });
});

/** Reads the folders themselves, because an unpacked release has no git. */
function codeFilesIn(folder: string): string[] {
  return readdirSync(join(projectRoot, folder), { withFileTypes: true }).flatMap((entry) => {
    const path = `${folder}/${entry.name}`;
    if (NOT_CODE.some((pattern) => pattern.test(path))) return [];
    if (entry.isDirectory()) return codeFilesIn(path);
    return entry.isFile() ? [path] : [];
  });
}

function wideLinesOf(path: string): string[] {
  const text = readFileSync(join(projectRoot, path), 'utf8');
  const isBinary = text.includes('\0');
  if (isBinary) return [];
  return text.split('\n').flatMap((line, index) => (line.length > COLUMNS_MAX ? [`${path}:${index + 1}`] : []));
}
