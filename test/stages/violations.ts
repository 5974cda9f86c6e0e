import { resolve } from 'node:path';
import { codeOf } from './code.js';
import type { Git } from './git.js';
import { PAGE, Tree } from './inputs.js';
import { type Attempt, type Ledger, RECORD_FILE } from './ledger.js';
import { jobsOf } from './stage.js';
import { STAGES } from './table.js';
import { UsageError } from './usage-error.js';

/** An attempt that violated a guarantee. */
export interface Violation extends Attempt {
  /** The named fix that is in the history of HEAD. Without one, the violation is open. */
  readonly fix: string | undefined;
}

/** Returns the violations of all clones, for any version of the code and any name of a stage or job. */
export function violationsOf(ledger: Ledger, git: Git): Violation[] {
  return ledger.attempts
    .filter(({ findings }) => findings.violation !== undefined)
    .map((attempt) => ({ ...attempt, fix: attempt.fixes?.find((fix) => git.isInHistory(fix, { of: 'HEAD' })) }));
}

/** Records the fix for all of the logs. Throws a UsageError, and records nothing, if it cannot fix one of them. */
export function nameFix(
  revision: string,
  { logs, ledger, git }: { readonly logs: readonly string[]; readonly ledger: Ledger; readonly git: Git },
): void {
  const fix = git.idOf(`${revision}^{commit}`);
  if (fix === undefined || !git.isInHistory(fix, { of: 'HEAD' }))
    throw new UsageError(`--fixed-by must name a commit in the history of HEAD, got '${revision}'`);
  if (logs.length === 0) throw new UsageError('--fixed-by needs at least one LOG; --status lists them');
  const fixed = logs.map((log) => {
    const found = ledger.attempts.find((each) => each.log === log || ledger.logFileOf(each) === resolve(log));
    if (found?.findings.violation === undefined)
      throw new UsageError(`LOG must be a violation that --status lists, got '${log}'`);
    const reason = whyNotFixedBy(fix, found, git);
    if (reason !== undefined) throw new UsageError(`${revision} cannot be the fix for ${log}: ${reason}`);
    return found;
  });
  for (const attempt of fixed) ledger.update({ ...attempt, fixes: [...(attempt.fixes ?? []), fix] });
}

function whyNotFixedBy(fix: string, attempt: Attempt, git: Git): string | undefined {
  const { commit, changes = {}, startedAt } = attempt;
  const hasCommit = commit !== undefined && git.idOf(`${commit}^{commit}`) !== undefined;
  if (hasCommit && git.isInHistory(fix, { of: commit })) return 'that run already had this commit';
  // Another clone's commit may never have been pushed, and Git eventually deletes one that was rebased.
  const committedAtSeconds = Number(git.ask('show', '--no-patch', '--format=%ct', fix));
  if (!hasCommit && committedAtSeconds < Math.floor(Date.parse(startedAt) / 1_000)) return 'it is older than that run';

  const stage = STAGES.find(({ name }) => name === attempt.stage);
  const job = stage && jobsOf(stage).find(({ name }) => name === attempt.job);
  const isInput = stage && job ? new Tree(git).inputsOf(stage, job) : () => true;
  const code = git
    .paths('diff-tree', '-r', '-m', '--root', '--name-only', '--no-commit-id', fix)
    .filter((file) => isInput(file) && !PAGE.test(file) && file !== RECORD_FILE)
    .filter((file) => {
      const [before, after] = [`${fix}~`, fix].map((at) => codeOf(file, git.ask('show', `${at}:${file}`) ?? ''));
      return before !== after;
    });
  if (code.length === 0) return `it changes no code that ${attempt.job} depends on`;
  // The run may have had the same changes uncommitted, or in a commit that was amended since.
  const wasTested = (file: string): boolean =>
    (changes[file] ?? git.idOf(`${commit}:${file}`)) === (git.idOf(`${fix}:${file}`) ?? '');
  return code.every(wasTested) ? 'that run already had its changes' : undefined;
}
