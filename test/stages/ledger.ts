import { existsSync, mkdirSync, readFileSync, renameSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import type { Result } from './result.js';

type Named = { readonly name: string };

/** A folder with the log and the result of each job. A release has one for each commit, and continues from it. */
export class Ledger {
  readonly folder: string;

  constructor(folder: string) {
    this.folder = folder;
    mkdirSync(folder, { recursive: true });
  }

  /** Returns `undefined` if the job has not run to its end. */
  resultOf(job: Named): Result | undefined {
    return read(this.fileOf(job, 'json')) as Result | undefined;
  }

  record(job: Named, result: Result): void {
    write(this.fileOf(job, 'json'), result);
  }

  /** Returns the time that all attempts at a stage have taken. */
  secondsOf(stage: Named): number {
    return (read(this.fileOf(stage, 'seconds')) as number | undefined) ?? 0;
  }

  addSeconds(stage: Named, seconds: number): void {
    write(this.fileOf(stage, 'seconds'), this.secondsOf(stage) + seconds);
  }

  fileOf({ name }: Named, extension: 'json' | 'log' | 'times' | 'progress' | 'seconds'): string {
    const words = name.split(/[^\w.]+/).filter((word) => word !== '');
    return join(this.folder, `${words.join('-')}.${extension}`);
  }
}

function read(file: string): unknown {
  return existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : undefined;
}

/** The file appears whole or not at all, so an interruption leaves nothing that cannot be read. */
function write(file: string, value: unknown): void {
  writeFileSync(`${file}.part`, JSON.stringify(value));
  renameSync(`${file}.part`, file);
}
