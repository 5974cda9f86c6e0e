import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { blocksOf } from '../harness/blocks.ts';
import { projectRoot } from '../harness/project-root.ts';

const FOLDER = 'docs/operations';
/** A heading means its first occurrence in these pages. */
const PAGES = [
  `${FOLDER}/three-machines.md`,
  ...readdirSync(join(projectRoot, FOLDER))
    .filter((name) => name !== 'kubernetes.md')
    .map((name) => `${FOLDER}/${name}`),
];

export const ONE_NODE = [`${FOLDER}/one-node.md`];
export const VERSION: string = JSON.parse(readFileSync(join(projectRoot, 'package.json'), 'utf8')).version;
export const RELEASE = `seqsvr-server-${VERSION}`;

/** The commands of the first block below a heading of the manual, each on one line. */
export function commandsOf(heading: string, pages = PAGES): string[] {
  return scriptOf(heading, pages).split(/\n+/);
}

export function scriptOf(heading: string, pages = PAGES): string {
  return scriptsOf(heading, pages)[0]!;
}

/** Every block below a heading. `--yes` stands in for the operator who confirms a new cluster. */
export function scriptsOf(heading: string, pages = PAGES): string[] {
  const blocks = blocksOf(sectionOf(heading, pages));
  return blocks.map(({ text }) =>
    text
      .replaceAll('\\\n', '')
      .replaceAll('VERSION', VERSION)
      .replace(/ cluster create$/m, '$& --yes'),
  );
}

/** The scripts that start, back up and restore a single node in a container. */
export function containerScripts(): string[] {
  return ['In a container', 'Back up a container', 'Restore a container'].map((heading) => scriptOf(heading));
}

/** The commands that the text below a heading quotes. */
export function quotedCommandsOf(heading: string, pages: readonly string[] = PAGES): string[] {
  return [...sectionOf(heading, pages).matchAll(/`((?:seqctl|seqsvr|sudo) [^`]+)`/g)].map(([, command]) => command!);
}

function sectionOf(heading: string, pages: readonly string[]): string {
  const manual = pages.map((page) => readFileSync(join(projectRoot, page), 'utf8')).join('\n');
  const [, below] = manual.split(`## ${heading}\n`);
  if (below === undefined) throw new Error(`the manual has no heading ${heading}`);
  return below.split('\n##')[0]!;
}
