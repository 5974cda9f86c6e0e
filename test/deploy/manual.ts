import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { blocksOf } from '../harness/blocks.js';
import { projectRoot } from '../harness/project-root.js';

const PAGES = ['docs/operations/setup.md', 'docs/operations/changes.md', 'SECURITY.md'];
const { version } = JSON.parse(readFileSync(join(projectRoot, 'package.json'), 'utf8'));

export const RELEASE = `seqsvr-server-${version}`;

/** The commands of the first block below a heading of the manual, each on one line. */
export function commandsOf(heading: string): string[] {
  const text = blocksOf(sectionOf(heading))[0]!.text.replaceAll('\\\n', '').replaceAll('VERSION', version);
  return text.split('\n').filter((line) => line !== '');
}

/** The commands that the text below a heading quotes. */
export function quotedCommandsOf(heading: string): string[] {
  return [...sectionOf(heading).matchAll(/`((?:seqctl|seqsvr|sudo) [^`]+)`/g)].map(([, command]) => command!);
}

function sectionOf(heading: string): string {
  const manual = PAGES.map((page) => readFileSync(join(projectRoot, page), 'utf8')).join('\n');
  const [, below] = manual.split(`\n${heading}\n`);
  if (below === undefined) throw new Error(`the manual has no heading ${heading}`);
  return below.split('\n##')[0]!;
}
