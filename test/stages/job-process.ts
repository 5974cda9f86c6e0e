import { spawn } from 'node:child_process';
import { closeSync, openSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { constants, setPriority } from 'node:os';
import { join } from 'node:path';
import { hasTool } from '../harness/processes/tools.js';
import { projectRoot } from '../harness/project-root.js';
import type { Ledger } from './ledger.js';
import { countsOf, type Result } from './result.js';
import type { JobOptions } from './runner.js';
import type { Job } from './stage.js';
import { builtFilesByJob } from './test-files.js';

const LIMIT_MINUTES = 30;
/** The time that a job has to stop its nodes after SIGTERM, before it is killed. */
const STOP_LIMIT_MS = 30_000;
const FILES = builtFilesByJob();

/** Runs a job as a child process, whose output goes to the log file. */
export async function runJobProcess(
  job: Job,
  options: JobOptions & { readonly ledger: Ledger; readonly signal: AbortSignal },
): Promise<Result> {
  const { ledger, signal, isLowPriority, logFile } = options;
  const { needs, limitMinutes = LIMIT_MINUTES } = job.type === 'script' ? job : {};
  if (needs !== undefined && !hasTool(needs)) {
    writeFileSync(logFile, `skipped: ${needs} is not installed\n`);
    return { passed: 0, failed: 0, skipped: 1, seconds: 0 };
  }

  const startMs = performance.now();
  const timesFile = ledger.fileOf(job, 'times');
  rmSync(timesFile, { force: true });
  const log = openSync(logFile, 'w');
  const [command, ...args] = commandOf(job, ledger);
  const env = { ...process.env, SEQSVR_TEST_TIMES: timesFile };
  const child = spawn(command, args, { cwd: projectRoot, stdio: ['ignore', log, log], env });
  closeSync(log);
  if (isLowPriority && child.pid !== undefined) setPriority(child.pid, constants.priority.PRIORITY_LOW);

  const stop = (): void => {
    child.kill('SIGTERM');
    setTimeout(() => child.kill('SIGKILL'), STOP_LIMIT_MS).unref();
  };
  const limit = setTimeout(stop, limitMinutes * 60_000);
  signal.addEventListener('abort', stop);
  const code = await new Promise((resolve, reject) => child.once('error', reject).once('exit', resolve));
  clearTimeout(limit);
  signal.removeEventListener('abort', stop);

  if (child.killed && !signal.aborted) writeFileSync(logFile, `stopped after ${limitMinutes} minutes\n`, { flag: 'a' });
  const counts = countsOf(readFileSync(logFile, 'utf8'), { isSuccess: code === 0 && !child.killed });
  return { ...counts, seconds: (performance.now() - startMs) / 1_000 };
}

/** Returns the command that runs built test files with the project's reporter. */
export function mochaCommandOf(args: readonly string[]): [string, ...string[]] {
  const mocha = ['node_modules/mocha/bin/mocha.js', '--reporter', './test/harness/reporter.mjs', '--fail-zero'];
  return [process.execPath, '--enable-source-maps', ...mocha, ...args];
}

export function filesOf(job: Job): readonly string[] {
  return job.type === 'files' ? (FILES.get(job) ?? []) : [];
}

function commandOf(job: Job, ledger: Ledger): [string, ...string[]] {
  if (job.type === 'files') return mochaCommandOf(filesOf(job));
  const [script, ...args] = job.args;
  const progress = job.isResumable ? ['--progress', ledger.fileOf(job, 'progress')] : [];
  return [...scriptCommandOf(script), ...args, ...progress];
}

/** Returns what an npm script runs, which must be one Node program. Behind npm's shell it would miss a SIGTERM. */
export function scriptCommandOf(name: string): [string, ...string[]] {
  const { scripts } = JSON.parse(readFileSync(join(projectRoot, 'package.json'), 'utf8')) as {
    readonly scripts: Readonly<Record<string, string>>;
  };
  const line = scripts[name] ?? '';
  if (!/^node( [\w./:-]+)+$/.test(line)) throw new Error(`script ${name} must run one Node program, got '${line}'`);
  return [process.execPath, ...line.split(' ').slice(1)];
}
