import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { projectRoot } from '../harness/project-root.js';
import { type Job, jobOf } from './stage.js';
import { STAGES } from './table.js';

const FOLDER = join(projectRoot, 'test');
/** A file that defines a suite when it is loaded is a test file, whatever its name. */
const DEFINES_SUITE = /^describe\w*\(/m;

/** Returns the paths of all test files below `test`, sorted. */
export function testFiles(): string[] {
  return readdirSync(FOLDER, { recursive: true, encoding: 'utf8' })
    .map((name) => name.replaceAll('\\', '/'))
    .filter((name) => name.endsWith('.ts'))
    .filter((name) => name.endsWith('.test.ts') || DEFINES_SUITE.test(readFileSync(join(FOLDER, name), 'utf8')))
    .sort();
}

/** Returns the built test files of each job, as paths from the project's folder. */
export function builtFilesByJob(): ReadonlyMap<Job | undefined, readonly string[]> {
  const byJob = new Map<Job | undefined, string[]>();
  for (const file of testFiles()) {
    const job = jobOf(file, STAGES);
    byJob.set(job, [...(byJob.get(job) ?? []), `dist/test/${file.replace(/\.ts$/, '.js')}`]);
  }
  return byJob;
}
