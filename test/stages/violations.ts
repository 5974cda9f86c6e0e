import { existsSync, mkdirSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { projectRoot } from '../harness/project-root.ts';
import { VIOLATION_MARKER } from '../harness/violation.ts';
import { type Attempt, fileNameOf } from './attempts.ts';
import { git } from './git.ts';
import { repeatCommandOf } from './report.ts';

const FOLDER = 'test/violations';
/** How much of the log is kept on each side of the violation. */
const LOG_LINES_KEPT = 100;

/** Returns the paths of the open violations. Each fails every run, until the commit that fixes it deletes it. */
export function openViolations(): string[] {
  const folder = join(projectRoot, FOLDER);
  const names = existsSync(folder) ? readdirSync(folder) : [];
  return names.filter((name) => name.endsWith('.txt')).map((name) => `${FOLDER}/${name}`);
}

/** Writes the file of an attempt that violated a guarantee, and stages it so that the next commit has it. */
export function saveViolation(attempt: Attempt): void {
  const { job, logFile, startedAtMs, findings } = attempt;
  if (findings.violation === undefined) return;
  const time = new Date(startedAtMs).toISOString();
  const path = `${FOLDER}/${time.replaceAll(/[:.]/g, '-')}-${fileNameOf(job)}.txt`;
  const log = readFileSync(logFile, 'utf8').replaceAll(projectRoot, '.').split('\n');
  const at = log.findIndex((line) => line.includes(VIOLATION_MARKER));
  const lines = [
    'A guarantee was violated. Every run fails while this file exists, so delete it in the commit that fixes the bug.',
    '',
    `Violation: ${findings.violation.join()}`,
    `Commit: ${git('describe', '--always', '--dirty', '--exclude=*') ?? 'unknown'}, on Node ${process.versions.node}`,
    `Repeat: ${repeatCommandOf(attempt)}`,
    '',
    ...log.slice(Math.max(0, at - LOG_LINES_KEPT), at + LOG_LINES_KEPT),
  ];
  mkdirSync(join(projectRoot, FOLDER), { recursive: true });
  writeFileSync(join(projectRoot, path), `${lines.join('\n')}\n`);
  git('add', '--', path);
}
