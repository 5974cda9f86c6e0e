import { spawnSync } from 'node:child_process';
import { delimiter, join } from 'node:path';
import '../harness/compile-cache.ts';
import { projectRoot } from '../harness/project-root.ts';
import { MOCHA } from './programs.ts';
import { release, RELEASE_USAGE } from './release.ts';
import { statusOf } from './report.ts';
import { runStages } from './runner.ts';
import { EXIT, exitCodeOf, removeLogs, report, runnerOf, violationNotes } from './session.ts';
import { soak, SOAK_USAGE } from './soak.ts';
import { jobsOf, type Stage } from './stage.ts';
import { PLANS } from './table.ts';
import { testFilesOf } from './test-files.ts';
import { UsageError } from './usage.ts';

// `.ci/install` puts Helm, kubectl, a control plane, actionlint and grpcurl there.
const toolFolders = ['kubernetes-clients-1.34', 'kubernetes-1.34', 'actionlint', 'grpcurl'].map((name) =>
  join(projectRoot, 'node_modules', '.cache', name, 'bin'),
);
process.env['PATH'] = [...toolFolders, process.env['PATH']].join(delimiter);

const [plan = '', ...args] = process.argv.slice(2);
try {
  if (!Object.hasOwn(PLANS, plan)) throw new Error(`no plan is called '${plan}'`);
  const stages = PLANS[plan as keyof typeof PLANS];
  if (plan === 'release' || plan === 'soak') installTools();
  if (plan === 'release') process.exitCode = await release(args);
  else if (plan === 'soak') process.exitCode = await soak(args);
  else process.exitCode = args.length > 0 ? runMocha(stages) : await runOnce(stages);
} catch (error) {
  if (!(error instanceof UsageError)) throw error;
  console.error(`${error.message}\n\n${plan === 'soak' ? SOAK_USAGE : RELEASE_USAGE}`);
  process.exitCode = EXIT.usage;
}

/** The gate installs only its own tools, so a release or a soak installs the rest before it runs a stage. */
function installTools(): void {
  if (process.platform !== 'linux' || args.some((arg) => ['--status', '--list', '--help'].includes(arg))) return;
  const { status } = spawnSync('bash', ['.ci/install'], { cwd: projectRoot, stdio: 'inherit' });
  if (status !== 0) console.error('.ci/install failed, so the tests that lack a tool are skipped');
}

/** Skipped tests are shown, but do not fail the run. Only the gate saves a violation, so that bugs can be tried out. */
async function runOnce(stages: readonly Stage[]): Promise<number> {
  const runner = runnerOf({ repeatsFailures: plan === 'full', savesViolations: plan === 'gate' });
  await runStages(stages, 1, runner);
  const statuses = stages.map((stage) => statusOf(stage, runner.attempts));
  report(statuses);
  removeLogs(runner, statuses);
  const code = exitCodeOf(statuses);
  return code === EXIT.incomplete ? EXIT.passed : code;
}

/** Passes arguments such as `--grep` to one Mocha process, with the files of the stages unless they name files. */
function runMocha(stages: readonly Stage[]): number {
  const namesFiles = args.some((arg) => arg.endsWith('.test.ts') && !arg.startsWith('-'));
  const fileJobs = stages.flatMap(jobsOf).filter(({ type }) => type === 'files');
  const line = [...MOCHA, ...(namesFiles ? [] : fileJobs.flatMap(testFilesOf)), ...args];
  const code = spawnSync(process.execPath, line, { cwd: projectRoot, stdio: 'inherit' }).status ?? EXIT.interrupted;
  const notes = violationNotes();
  for (const note of notes) console.log(note);
  return code === EXIT.passed && notes.length > 0 ? EXIT.failed : code;
}
