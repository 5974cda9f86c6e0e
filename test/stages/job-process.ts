import { spawn } from 'node:child_process';
import { closeSync, openSync, readFileSync, writeFileSync } from 'node:fs';
import { constants, setPriority } from 'node:os';
import { familyCpuSecondsOf } from '../harness/processes/process-figures.ts';
import { hasTool } from '../harness/processes/tools.ts';
import { projectRoot } from '../harness/project-root.ts';
import { MOCHA, PROGRAMS } from './programs.ts';
import { countsOf, type Result } from './result.ts';
import type { JobOptions, Task } from './runner.ts';
import { testFilesOf } from './test-files.ts';

/** A job counts as hung after this many times its estimate, but never before the minimum. */
const LIMIT_FACTOR = 6;
const LIMIT_MIN_MINUTES = 45;
/** The time that a job has to stop its nodes after SIGTERM, before it is killed. */
const STOP_LIMIT_MS = 30_000;
/** The CPU time of a job lacks what it used after the last sample. */
const SAMPLE_CPU_EVERY_MS = 1_000;

/** Runs a job as a child process, whose output goes to the log file. */
export async function runJobProcess(
  task: Task,
  options: JobOptions & { readonly signal: AbortSignal },
): Promise<Result> {
  const { job } = task;
  const { signal, hasLowPriority, logFile, progressFile } = options;
  const { needs } = job.type === 'script' ? job : {};
  if (needs !== undefined && !hasTool(needs)) {
    writeFileSync(logFile, `skipped: ${needs} is not installed\n`);
    return { passed: 0, failed: 0, skipped: 1, seconds: 0, cpuSeconds: 0 };
  }

  const startMs = performance.now();
  const log = openSync(logFile, 'w');
  const [command, ...args] = commandOf(task, progressFile);
  const env = { ...process.env, SEQSVR_TEST_TIMES: `${logFile}.times` };
  const child = spawn(command, args, { cwd: projectRoot, stdio: ['ignore', log, log], env });
  closeSync(log);
  if (hasLowPriority && child.pid !== undefined) setPriority(child.pid, constants.priority.PRIORITY_LOW);

  const stop = (): void => {
    child.kill('SIGTERM');
    setTimeout(() => child.kill('SIGKILL'), STOP_LIMIT_MS).unref();
  };
  const limitMinutes = Math.max(LIMIT_MIN_MINUTES, Math.round(LIMIT_FACTOR * (job.minutes ?? 0)));
  const limit = setTimeout(stop, limitMinutes * 60_000);
  let cpuSeconds = 0;
  const sampling = setInterval(() => {
    cpuSeconds = Math.max(cpuSeconds, familyCpuSecondsOf(child.pid ?? 0));
  }, SAMPLE_CPU_EVERY_MS).unref();
  signal.addEventListener('abort', stop);
  const code = await new Promise((resolve, reject) => child.once('error', reject).once('exit', resolve));
  clearTimeout(limit);
  clearInterval(sampling);
  signal.removeEventListener('abort', stop);

  if (child.killed && !signal.aborted)
    writeFileSync(logFile, `\nfailed test: the job was stopped after ${limitMinutes} minutes\n`, { flag: 'a' });
  const counts = countsOf(readFileSync(logFile, 'utf8'), { isSuccess: code === 0 && !child.killed });
  return { ...counts, seconds: Math.round(performance.now() - startMs) / 1_000, cpuSeconds };
}

export function commandOf({ job, seed }: Task, progressFile: string): [string, ...string[]] {
  if (job.type === 'files')
    return [process.execPath, ...MOCHA, ...testFilesOf(job), ...(job.only === undefined ? [] : ['--fgrep', job.only])];
  const [script, ...args] = job.args;
  const seeding = job.seed === undefined ? [] : [job.seed.flag, String(seed + job.seed.offset)];
  const progress = job.isResumable ? ['--progress', progressFile] : [];
  return [process.execPath, ...PROGRAMS[script]!, ...args, ...seeding, ...progress];
}
