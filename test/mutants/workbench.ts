import { mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { copySources } from '../harness/copy-sources.ts';
import { projectRoot } from '../harness/project-root.ts';
import { type Mutant, mutate } from './mutant.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** A copy of the project in a temporary folder, in which one bug at a time may live. */
export class Workbench {
  readonly root = temporaryFolder();
  #undo: () => void = () => undefined;

  constructor() {
    copySources(this.root);
    symlinkSync(join(projectRoot, 'node_modules'), join(this.root, 'node_modules'), 'junction');
    mkdirSync(this.temporary);
  }

  /** Temporary files of what runs here: a mutant that is killed cleans up nothing. */
  get temporary(): string {
    return join(this.root, 'tmp');
  }

  /** Puts the bug in, and whatever was there before out. Throws when it is stale. */
  insert(mutant: Mutant): void {
    this.restore();
    const path = sourcePath(this.root, mutant);
    const source = readFileSync(path, 'utf8');
    writeFileSync(path, mutate(source, mutant));
    this.#undo = () => writeFileSync(path, source);
  }

  restore(): void {
    this.#undo();
    this.#undo = () => undefined;
  }
}

/** The file that a mutant changes. */
export function sourcePath(root: string, { file }: Pick<Mutant, 'file'>): string {
  return join(root, 'src', file);
}
