import { appendFileSync, existsSync, readFileSync } from 'node:fs';

/** Returns the names in a suite's `--progress` file, which has one line for each case that has passed. */
export function passedCasesOf(file: string | undefined): string[] {
  return file !== undefined && existsSync(file) ? readFileSync(file, 'utf8').split('\n').slice(0, -1) : [];
}

export function addPassedCase(file: string | undefined, name: string): void {
  if (file !== undefined) appendFileSync(file, `${name}\n`);
}
