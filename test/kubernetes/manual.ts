import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { blocksOf } from '../harness/blocks.js';
import { projectRoot } from '../harness/project-root.js';

const PAGES = ['docs/kubernetes.md', 'docs/kubernetes-recovery.md'];

/** The `sh` blocks of the Kubernetes pages, by the heading above them. */
const BLOCKS = new Map<string, string[]>();
for (const page of PAGES) {
  for (const section of readFileSync(join(projectRoot, page), 'utf8').split(/^#+ /m)) {
    const scripts = blocksOf(section).flatMap(({ language, text }) => (language === 'sh' ? [text] : []));
    if (scripts.length > 0) BLOCKS.set(section.slice(0, section.indexOf('\n')), scripts);
  }
}

/** The manual's definition of the shell function `seqctl`. */
export const SEQCTL_FUNCTION = BLOCKS.get('Run seqctl')!.join('\n');

/**
 * The blocks below a heading, each ready to run. `values` replaces the examples in lines of the form `NAME=example`.
 */
export function stepsOf(heading: string, values: Readonly<Record<string, string>> = {}): string[] {
  let scripts = BLOCKS.get(heading);
  if (scripts === undefined) throw new Error(`the Kubernetes pages have no commands below "${heading}"`);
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
