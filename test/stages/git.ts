import { execFileSync, spawnSync } from 'node:child_process';
import { statSync } from 'node:fs';
import { join } from 'node:path';

/** What a run tested. */
export interface Source {
  /** HEAD, unless the clone had no commit. */
  readonly commit?: string | undefined;
  /** Git's id for the contents of each file that differed from HEAD, or an empty text if it was deleted. */
  readonly changes?: Readonly<Record<string, string>> | undefined;
}

/** Read-only questions to a clone. */
export class Git {
  readonly root: string;

  constructor(root: string) {
    this.root = root;
  }

  /** Returns the output of a query, or `undefined` if it fails, which is how Git answers "no". */
  ask(...args: readonly string[]): string | undefined {
    const { status, stdout } = spawnSync('git', args, { cwd: this.root, encoding: 'utf8' });
    return status === 0 ? stdout.trim() : undefined;
  }

  /** Returns the paths that a command prints. Throws if it fails. */
  paths(command: string, ...args: readonly string[]): string[] {
    return execFileSync('git', [command, '-z', ...args], { cwd: this.root, encoding: 'utf8' })
      .split('\0')
      .slice(0, -1);
  }

  /** Returns the files of the working tree that Git does not ignore. */
  files(): string[] {
    return this.paths('ls-files', '--cached', '--others', '--exclude-standard')
      .filter((file) => statSync(join(this.root, file), { throwIfNoEntry: false })?.isFile())
      .sort();
  }

  idOf(name: string): string | undefined {
    return this.ask('rev-parse', '--verify', '--end-of-options', name);
  }

  isInHistory(commit: string, { of }: { readonly of: string }): boolean {
    return this.ask('merge-base', '--is-ancestor', commit, of) !== undefined;
  }

  source(): Source {
    const commit = this.idOf('HEAD');
    if (commit === undefined) return {};
    const edited = this.paths('diff', '--name-only', '--no-renames', '--relative', 'HEAD');
    const files = [...edited, ...this.paths('ls-files', '--others', '--exclude-standard')];
    return {
      commit,
      changes: Object.fromEntries(files.map((file) => [file, this.ask('hash-object', '--', file) ?? ''])),
    };
  }
}
