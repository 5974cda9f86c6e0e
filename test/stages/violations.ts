import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, readdirSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join, resolve, sep } from 'node:path';
import { VIOLATION_MARKER } from '../harness/violation.js';
import { isCodeOf, projectFiles } from './inputs.js';
import { STAGES } from './table.js';
import { UsageError } from './usage-error.js';

/** An attempt whose log reports a violated guarantee. */
export interface RecordedViolation {
  readonly stageName: string;
  readonly logFile: string;
  /** The commit that was named as its fix. */
  readonly fix: string | undefined;
  /** True unless the fix is in the history of HEAD. */
  readonly isOpen: boolean;
}

/** What a run tested. */
interface Source {
  /** HEAD, unless the clone had no commit. */
  readonly commit: string | undefined;
  /** Git's id for the contents of each file, including uncommitted changes. */
  readonly blobs: Readonly<Record<string, string | undefined>>;
}

/**
 * The violations in all logs of a clone, for any version of the code and any name of a stage or job. Beside such a
 * log, `LOG.source` says what the run tested, and `LOG.fix` names the commit that fixed it.
 */
export class ViolationRecord {
  /** It is inside Git's own folder, which all worktrees share and which `npm ci` and `git clean` leave alone. */
  readonly folder: string;
  readonly #root: string;
  readonly #source: Source;

  /** Returns `undefined` outside a Git clone. Call it BEFORE the first job, because it notes the current files. */
  static of(root: string): ViolationRecord | undefined {
    const gitFolder = askGit(root, ['rev-parse', '--git-common-dir']);
    if (gitFolder === undefined) return undefined;
    return new ViolationRecord({ root, folder: resolve(root, gitFolder, 'release-results') });
  }

  private constructor({ root, folder }: { readonly root: string; readonly folder: string }) {
    this.folder = folder;
    this.#root = root;
    this.#source = { commit: this.#idOf('HEAD'), blobs: blobsOf(root) };
  }

  /** Saves the source before the job starts, so that it survives a killed runner. */
  beginAttempt(logFile: string): void {
    writeFileSync(`${logFile}.source`, JSON.stringify(this.#source));
  }

  endAttempt(logFile: string): void {
    if (!hasViolation(logFile)) rmSync(`${logFile}.source`);
  }

  list(): RecordedViolation[] {
    const names = existsSync(this.folder) ? readdirSync(this.folder, { recursive: true, encoding: 'utf8' }) : [];
    return names.sort().flatMap((name) => {
      const logFile = join(this.folder, name);
      if (!name.endsWith('.log') || !hasViolation(logFile)) return [];
      const fix = readIfPresent(`${logFile}.fix`);
      const isOpen = fix === undefined || !this.#isInHistory(fix, { of: 'HEAD' });
      return { stageName: name.slice(0, name.indexOf(sep)), logFile, fix, isOpen };
    });
  }

  /** Records the fix for all of the logs. Throws a UsageError, and records nothing, if it cannot fix one of them. */
  nameFix(revision: string, logFiles: readonly string[]): void {
    const fix = this.#idOf(`${revision}^{commit}`);
    if (fix === undefined || !this.#isInHistory(fix, { of: 'HEAD' }))
      throw new UsageError(`--fixed-by must name a commit in the history of HEAD, got '${revision}'`);
    if (logFiles.length === 0) throw new UsageError('--fixed-by needs at least one LOG; --status lists them');
    const violations = this.list();
    for (const logFile of logFiles) {
      const found = violations.find((each) => each.logFile === logFile);
      if (found === undefined) throw new UsageError(`LOG must be a violation that --status lists, got '${logFile}'`);
      const reason = this.#whyNotFixedBy(fix, found);
      if (reason !== undefined) throw new UsageError(`${revision} cannot be the fix for ${logFile}: ${reason}`);
    }
    for (const logFile of logFiles) writeFileSync(`${logFile}.fix`, fix);
  }

  #whyNotFixedBy(fix: string, { stageName, logFile }: RecordedViolation): string | undefined {
    const { commit, blobs } = JSON.parse(readIfPresent(`${logFile}.source`) ?? '{}') as Partial<Source>;
    if (commit === undefined || this.#idOf(`${commit}^{commit}`) === undefined) {
      // Release 0.5.0 saved no source, and Git eventually deletes a commit that was rebased.
      const committedAtSeconds = Number(askGit(this.#root, ['show', '--no-patch', '--format=%ct', fix]));
      if (committedAtSeconds < Math.floor(statSync(logFile).mtimeMs / 1_000)) return 'it is older than that run';
    } else if (this.#isInHistory(fix, { of: commit })) return 'that run already had this commit';

    const stage = STAGES.find(({ name }) => name === stageName) ?? { name: stageName };
    const changed = askGit(this.#root, ['diff-tree', '-r', '-m', '-z', '--root', '--name-only', '--no-commit-id', fix]);
    const code = (changed ?? '').split('\0').filter((file) => file !== '' && isCodeOf(stage, file));
    if (code.length === 0) return `it changes no code that ${stageName} depends on`;
    // The run may have had the same changes uncommitted, or in a commit that was amended since.
    const wasTested = blobs !== undefined && code.every((file) => blobs[file] === this.#idOf(`${fix}:${file}`));
    return wasTested ? 'that run already had its changes' : undefined;
  }

  #idOf(name: string): string | undefined {
    return askGit(this.#root, ['rev-parse', '--verify', '--end-of-options', name]);
  }

  #isInHistory(commit: string, { of }: { readonly of: string }): boolean {
    return askGit(this.#root, ['merge-base', '--is-ancestor', commit, of]) !== undefined;
  }
}

/** Returns the output of a Git query, or `undefined` if it fails, which is how Git answers "no". */
function askGit(root: string, args: readonly string[]): string | undefined {
  const { status, stdout } = spawnSync('git', args, { cwd: root, encoding: 'utf8' });
  return status === 0 ? stdout.trim() : undefined;
}

function blobsOf(root: string): Source['blobs'] {
  const files = projectFiles(root);
  const input = files.map((file) => `${join(root, file)}\n`).join('');
  const ids = execFileSync('git', ['hash-object', '--stdin-paths'], { cwd: root, input, encoding: 'utf8' }).split('\n');
  return Object.fromEntries(files.map((file, at) => [file, ids[at]]));
}

function hasViolation(logFile: string): boolean {
  return readFileSync(logFile).includes(VIOLATION_MARKER);
}

function readIfPresent(file: string): string | undefined {
  return existsSync(file) ? readFileSync(file, 'utf8') : undefined;
}
