import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { projectRoot } from '../harness/project-root.ts';
import { isAt, type Job, jobOf } from './stage.ts';
import { STAGES } from './table.ts';

const FOLDER = join(projectRoot, 'test');
export const TEST_FILE = /\.(?:test|compat|suite|kube|long)\.ts$/;
/** A file that defines a suite when it is loaded is a test file, whatever its name. */
const DEFINES_SUITE = /^describe\w*\(/m;
/** For each test file, the path in the table that selects it. */
const MATCHED_PATHS = new Map(
  testFiles().map((file) => [file, jobOf(file, STAGES)?.paths?.find((path) => isAt(file, path)) ?? '']),
);

/** Returns the paths of all test files below `test`, sorted. */
export function testFiles(): string[] {
  return readdirSync(FOLDER, { recursive: true, encoding: 'utf8' })
    .map((name) => name.replaceAll('\\', '/'))
    .filter((name) => name.endsWith('.ts'))
    .filter((name) => TEST_FILE.test(name) || DEFINES_SUITE.test(readFileSync(join(FOLDER, name), 'utf8')))
    .sort();
}

/** Returns the test files that a job runs, as paths from the project's folder. */
export function testFilesOf({ paths = [] }: Job): string[] {
  return [...MATCHED_PATHS].filter(([, path]) => paths.includes(path)).map(([file]) => `test/${file}`);
}
