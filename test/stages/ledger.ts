import { randomBytes } from 'node:crypto';
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync, statSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import type { Source } from './git.js';
import { type Findings, findingsOf, nodeVersionOf, type Result, verdictOf } from './result.js';
import { UsageError } from './usage-error.js';

/** The file is committed, so that another clone or machine can continue a release. No job depends on it. */
export const RECORD_FILE = 'test/stages/record.jsonl';

/** Identifies the contents of the files that a job depends on. */
export interface Fingerprint {
  /** Covers neither pages nor comments. A pass after a failure is a retry while this is unchanged. */
  readonly code: string;
  /** Covers all that the job reads, its command and Node's major version. A result counts while this is unchanged. */
  readonly all: string;
}

/** A job on one version of its inputs. */
export interface Task {
  readonly stage: string;
  readonly job: string;
  readonly fingerprint: Fingerprint;
}

/** What is the same for all attempts of one run. */
export interface Origin extends Source {
  /** The versions of the project and of Node. */
  readonly version?: string | undefined;
  readonly node?: string | undefined;
}

/** One run of a job. */
export interface Attempt extends Task, Origin {
  /** The path of its log below the ledger's folder, which is unique among all clones. */
  readonly log: string;
  /** One more than that of the job's last known attempt. The clocks of two machines cannot order attempts. */
  readonly number: number;
  readonly startedAt: string;
  /** Absent if the job is running or was interrupted. */
  readonly result?: Result | undefined;
  readonly findings: Findings;
  /** The commits that were named as the fix of its violation. */
  readonly fixes?: readonly string[];
}

/** All attempts of this clone, each as `LOG` and `LOG.attempt` in a folder, and those that other clones have saved. */
export class Ledger {
  readonly folder: string;
  readonly origin: Origin;
  readonly #recordFile: string;
  readonly #attempts = new Map<string, Attempt>();

  /** Throws a UsageError if the saved record is damaged, because the lost line could be a violation. */
  constructor(folder: string, { root = folder, origin = {} }: { root?: string; origin?: Origin } = {}) {
    this.folder = folder;
    this.origin = origin;
    this.#recordFile = join(root, RECORD_FILE);
    const names = existsSync(folder) ? readdirSync(folder, { recursive: true, encoding: 'utf8' }) : [];
    const own = names.filter((name) => name.endsWith('.log')).flatMap((log) => this.#read(log) ?? []);
    for (const attempt of [...this.#savedLines().map(parseLine), ...own]) {
      // Two copies differ if one was saved while the job ran, or before a fix was named.
      const other = this.#attempts.get(attempt.log);
      const fixes = [...new Set([...(other?.fixes ?? []), ...(attempt.fixes ?? [])])];
      const findings = { ...other?.findings, ...attempt.findings };
      this.#attempts.set(attempt.log, { ...other, ...attempt, findings, ...(fixes.length > 0 && { fixes }) });
    }
  }

  /** Oldest first for each job. If two clones ran a job unaware of each other, the failure comes last. */
  get attempts(): Attempt[] {
    return [...this.#attempts.values()].sort(
      (one, other) => one.number - other.number || Number(isPass(other)) - Number(isPass(one)),
    );
  }

  /** Returns the attempts of a job on the same code. */
  attemptsOf({ stage, job, fingerprint }: Task): Attempt[] {
    return this.attempts.filter(
      (each) => each.stage === stage && each.job === job && each.fingerprint.code === fingerprint.code,
    );
  }

  /** Returns the attempt that decides the job's result. An interruption withdraws a pass, but not a failure. */
  lastOf(task: Task): Attempt | undefined {
    const attempts = this.attemptsOf(task).filter(({ fingerprint }) => fingerprint.all === task.fingerprint.all);
    const finished = attempts.findLast(({ result }) => result !== undefined);
    return finished !== undefined && isFailure(finished) ? finished : attempts.at(-1);
  }

  /** Call it BEFORE the job starts, so that the attempt survives a killed runner. */
  begin(task: Task): Attempt {
    const number = 1 + (this.attempts.findLast(({ job }) => job === task.job)?.number ?? 0);
    const log = `${baseNameOf(task)}.${number}.${randomBytes(3).toString('hex')}.log`;
    return this.update({ ...task, log, number, startedAt: new Date().toISOString(), ...this.origin, findings: {} });
  }

  end(attempt: Attempt, result: Result | undefined): Attempt {
    const output = readFileSync(this.logFileOf(attempt), 'utf8');
    const node = nodeVersionOf(output) ?? attempt.node;
    return this.update({ ...attempt, node, result, findings: findingsOf(output) });
  }

  update(attempt: Attempt): Attempt {
    write(`${this.logFileOf(attempt)}.attempt`, JSON.stringify(attempt));
    writeFileSync(this.logFileOf(attempt), '', { flag: 'a' });
    this.#attempts.set(attempt.log, attempt);
    return attempt;
  }

  logFileOf({ log }: Pick<Attempt, 'log'>): string {
    return join(this.folder, log);
  }

  progressFileOf(task: Task): string {
    return join(this.folder, `${baseNameOf(task)}.${task.fingerprint.all}.progress`);
  }

  /** Returns the attempts that the saved record lacks, or has in an older state. */
  unsaved(): Attempt[] {
    const lines = new Set(this.#savedLines());
    return this.attempts.filter((attempt) => !lines.has(lineOf(attempt)));
  }

  /** Appends to the saved record, and never removes a line. */
  save(attempts: readonly Attempt[]): void {
    write(this.#recordFile, [...this.#savedLines(), ...attempts.map(lineOf), ''].join('\n'));
  }

  #savedLines(): string[] {
    return readIfPresent(this.#recordFile)?.match(/\S.*/g) ?? [];
  }

  #read(log: string): Attempt | undefined {
    const file = this.logFileOf({ log });
    const attempt = JSON.parse(readIfPresent(`${file}.attempt`) ?? 'null') as Attempt | null;
    if (attempt?.result !== undefined) return attempt;
    const findings = findingsOf(readFileSync(file, 'utf8'));
    if (attempt !== null) return { ...attempt, findings: { ...attempt.findings, ...findings } };
    // The runner of 0.5.0 or 0.6.0 wrote this log. Only its violation still counts.
    if (findings.violation === undefined) return undefined;
    const task = { stage: log.split(/[\\/]/)[0] ?? '', job: log, fingerprint: { code: '', all: '' } };
    const fixes = readIfPresent(`${file}.fix`)?.split('\n') ?? [];
    return { ...task, log, number: 0, startedAt: statSync(file).mtime.toISOString(), findings, fixes };
  }
}

/** Whether every test ran and passed, and met its limits on latency. */
export function isPass(attempt: Attempt | undefined): boolean {
  if (attempt?.result === undefined || isFailure(attempt)) return false;
  return verdictOf(attempt.result) === 'passed' && attempt.findings['too slow'] === undefined;
}

/** An interrupted attempt counts, because a test may have failed before the interruption. */
export function isFailure({ result, findings }: Attempt): boolean {
  return result === undefined || result.failed > 0 || findings.violation !== undefined;
}

/** Only the check of a violation's fix needs the uncommitted changes. */
function lineOf(attempt: Attempt): string {
  return JSON.stringify({ ...attempt, changes: attempt.findings.violation && attempt.changes });
}

function parseLine(line: string): Attempt {
  try {
    return JSON.parse(line) as Attempt;
  } catch (cause) {
    throw new UsageError(`each line of ${RECORD_FILE} must be JSON, got '${line}'`, { cause });
  }
}

function baseNameOf({ stage, job }: Task): string {
  return `${stage}/${(job.match(/[\w.]+/g) ?? []).join('-')}`;
}

function readIfPresent(file: string): string | undefined {
  return existsSync(file) ? readFileSync(file, 'utf8') : undefined;
}

/** The file appears whole or not at all, so an interruption leaves nothing that cannot be read. */
function write(file: string, text: string): void {
  mkdirSync(dirname(file), { recursive: true });
  writeFileSync(`${file}.part`, text);
  renameSync(`${file}.part`, file);
}
