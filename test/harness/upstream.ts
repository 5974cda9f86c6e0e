import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { projectRoot } from './project-root.ts';

/** The commands in CONTRIBUTING.md fill the first folder. Clones in the same parent folder can share the second. */
const PARENT_FOLDERS = ['node_modules/.cache/upstream', '../shared/conformance'];

/** A project whose test cases we run, but do not keep in this repository. */
export type Upstream = 'etcd-raft' | 'porcupine';

/** Returns the folder with the project's cases, or `undefined` if they were not fetched. */
export function findUpstream(name: Upstream): string | undefined {
  return PARENT_FOLDERS.map((parent) => join(projectRoot, parent, name)).find((folder) => existsSync(folder));
}

/** The reason for skipping the project's cases. */
export function notFetched(name: Upstream): string {
  return `the cases of ${name} are not fetched: see "Upstream test cases" in CONTRIBUTING.md`;
}
