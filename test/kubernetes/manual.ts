import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { blocksOf } from '../harness/blocks.ts';
import { projectRoot } from '../harness/project-root.ts';

const PAGE = readFileSync(join(projectRoot, 'docs/operations/kubernetes.md'), 'utf8');

/** The `sh` blocks of the page, by the heading above them. */
const BLOCKS = new Map<string, string[]>();
for (const section of PAGE.split(/^#+ /m)) {
  const scripts = blocksOf(section).flatMap(({ language, text }) => (language === 'sh' ? [text] : []));
  if (scripts.length > 0) BLOCKS.set(section.slice(0, section.indexOf('\n')), scripts);
}

/** The manual's definition of the shell function `seqctl`. */
export const SEQCTL_FUNCTION = BLOCKS.get('Run seqctl')!.join('\n');

/**
 * The blocks below a heading, each ready to run. `values` replaces the examples in lines of the form `NAME=example`.
 */
export function stepsOf(heading: string, values: Readonly<Record<string, string>> = {}): string[] {
  let scripts = BLOCKS.get(heading);
  if (scripts === undefined) throw new Error(`the Kubernetes page has no commands below "${heading}"`);
  for (const [name, value] of Object.entries(values)) {
    const assignment = new RegExp(`^${name}=\\S+$`, 'm');
    if (!scripts.some((script) => assignment.test(script))) throw new Error(`"${heading}" does not set ${name}`);
    scripts = scripts.map((script) => script.replace(assignment, `${name}='${value}'`));
  }
  // The manual introduces its function after the installation.
  return heading === 'Install' ? scripts : scripts.map((script) => `${SEQCTL_FUNCTION}\n${script}`);
}

/** All blocks below a heading as one script. */
export function procedureOf(heading: string, values: Readonly<Record<string, string>> = {}): string {
  return stepsOf(heading, values).join('\n');
}
