import { existsSync, mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { VIOLATION_MARKER } from '../harness/violation.js';
import type { Result } from './result.js';

type Named = { readonly name: string };

/** One run of a job. */
export interface Attempt {
  readonly logFile: string;
  /** `undefined` if the run was interrupted. */
  readonly result: Result | undefined;
}

/**
 * The record of one stage on one version of the code. The folder keeps every attempt with its log, and none is ever
 * replaced. A subfolder for each revision of the stage's inputs holds the results that count for that revision.
 */
export class Ledger {
  readonly #folder: string;
  readonly #revisionFolder: string;

  constructor(folder: string, revision = 'current') {
    this.#folder = folder;
    this.#revisionFolder = join(folder, revision);
  }

  /** Creates the log of a new attempt, and returns its path. */
  begin(job: Named): string {
    mkdirSync(this.#revisionFolder, { recursive: true });
    const logFile = this.#logFileOf(job, this.attemptsOf(job).length + 1);
    writeFileSync(logFile, '', { flag: 'wx' });
    return logFile;
  }

  record(job: Named, { logFile, result }: Attempt): void {
    write(`${logFile}.json`, result);
    write(this.fileOf(job, 'json'), result);
  }

  /** Returns `undefined` if the job has not run to its end. A violation in any attempt counts as a failed test. */
  resultOf(job: Named): Result | undefined {
    const result = read(this.fileOf(job, 'json')) as Result | undefined;
    if (this.violationOf(job) === undefined) return result;
    return { passed: 0, skipped: 0, seconds: 0, ...result, failed: Math.max(1, result?.failed ?? 0) };
  }

  /** Returns the attempts of all revisions, oldest first. */
  attemptsOf(job: Named): Attempt[] {
    const attempts: Attempt[] = [];
    for (let number = 1; existsSync(this.#logFileOf(job, number)); number += 1) {
      const logFile = this.#logFileOf(job, number);
      attempts.push({ logFile, result: read(`${logFile}.json`) as Result | undefined });
    }
    return attempts;
  }

  /** Returns the first attempt that violated a guarantee. It reads the logs, so an interrupted attempt counts too. */
  violationOf(job: Named): Attempt | undefined {
    return this.attemptsOf(job).find(({ logFile }) => readFileSync(logFile).includes(VIOLATION_MARKER));
  }

  /** Makes every job run again from its start. The attempts stay. */
  forgetResults(): void {
    rmSync(this.#revisionFolder, { recursive: true, force: true });
  }

  /** The time that the stage has taken at this revision. */
  get seconds(): number {
    return (read(join(this.#revisionFolder, 'seconds')) as number | undefined) ?? 0;
  }

  addSeconds(seconds: number): void {
    write(join(this.#revisionFolder, 'seconds'), this.seconds + seconds);
  }

  fileOf(job: Named, extension: 'json' | 'times' | 'progress'): string {
    return join(this.#revisionFolder, `${baseNameOf(job)}.${extension}`);
  }

  #logFileOf(job: Named, attemptNumber: number): string {
    return join(this.#folder, `${baseNameOf(job)}.${attemptNumber}.log`);
  }
}

function baseNameOf({ name }: Named): string {
  return (name.match(/[\w.]+/g) ?? []).join('-');
}

function read(file: string): unknown {
  return existsSync(file) ? JSON.parse(readFileSync(file, 'utf8')) : undefined;
}

/** The file appears whole or not at all, so an interruption leaves nothing that cannot be read. */
function write(file: string, value: unknown): void {
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(`${file}.part`, JSON.stringify(value));
  renameSync(`${file}.part`, file);
}
