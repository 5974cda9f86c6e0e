import {
  accessSync,
  constants,
  linkSync,
  mkdirSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmdirSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { dirname, resolve } from 'node:path';
import { type Clock, every } from '../../base/clock.js';
import { hasCode, SeqError } from '../../base/errors.js';
import { boundLog, unlessRefused } from '../../daemon/supervisor.js';
import { isOfVolume } from '../../store/storage/data-dir.js';

/** What a start that was cut short leaves before it has written cluster.json. Nothing was ever served from it. */
const LEFTOVER = /^pid(\.|$)|^cluster\.json\.new$/;
/** How many names a refusal quotes. */
const NAMES_TOLD_MAX = 3;

/** What a file system says to a path that a user got wrong. Anything else it says, such as a full disk, is no matter of the path. */
const REASONS: Readonly<Record<string, string>> = {
  EACCES: 'permission denied (EACCES)',
  EEXIST: 'something that is not a folder has that name (EEXIST)',
  EISDIR: 'a folder is where a file should be (EISDIR)',
  ELOOP: 'its links lead in a circle (ELOOP)',
  ENAMETOOLONG: 'the name is too long (ENAMETOOLONG)',
  ENOENT: 'a part of it does not exist and cannot be made (ENOENT)',
  ENOTDIR: 'a part of it is not a folder (ENOTDIR)',
  EPERM: 'not permitted (EPERM)',
  EROFS: 'the file system is read-only (EROFS)',
};

/**
 * The absolute path of a dev cluster's data folder. Makes nothing, so that a refused start leaves nothing behind.
 * Throws INVALID_ARGUMENT unless it is missing, empty, or has a cluster.json, and can be written to.
 */
export function checkData(data: string): string {
  // resolve('') is the current folder, which nobody meant.
  if (data === '') throw refusal(data, 'that names nothing');
  return withData(data, () => {
    const folder = resolve(data);
    const stat = statSync(folder, { throwIfNoEntry: false });
    if (stat === undefined) {
      checkCanBeMade(data, folder);
      return folder;
    }
    if (!stat.isDirectory()) throw refusal(data, 'it is not a folder (ENOTDIR)');
    accessSync(folder, constants.R_OK | constants.W_OK | constants.X_OK);
    const names = readdirSync(folder);
    const strange = names.includes('cluster.json') ? [] : names.filter((name) => !LEFTOVER.test(name) && !isOfVolume(name));
    if (strange.length === 0) return folder;
    throw refusal(data, `it is not empty and has no cluster.json (it holds ${strange.slice(0, NAMES_TOLD_MAX).join(', ')})`);
  });
}

/**
 * Makes the folder and those above it that are missing; takes back what it made when one cannot be made. One by one:
 * Node's recursive mkdir never returns where the kernel answers ENOENT for a folder whose parent exists, as below /proc.
 */
export function makeFolder(folder: string): void {
  const made: string[] = [];
  try {
    for (const path of missingIn(folder)) {
      mkdirSync(path);
      made.push(path);
    }
  } catch (error) {
    for (const path of made.reverse()) rmdirSync(path);
    throw error;
  }
}

/** Runs `use`. What the file system has against the path becomes INVALID_ARGUMENT with the path and the rule. */
export function withData<Value>(data: string, use: () => Value): Value {
  try {
    return use();
  } catch (cause) {
    const why = cause instanceof Error && 'code' in cause ? REASONS[String(cause.code)] : undefined;
    if (why === undefined) throw cause;
    throw refusal(data, why, cause);
  }
}

/** Throws unless the nearest folder above that exists is one, and can be written to. Node 22 calls what lies below a file missing. */
function checkCanBeMade(data: string, folder: string): void {
  const [outermost = folder] = missingIn(folder);
  const above = dirname(outermost);
  if (!statSync(above).isDirectory()) throw refusal(data, 'a part of it is not a folder (ENOTDIR)');
  accessSync(above, constants.W_OK | constants.X_OK);
}

/** Outermost first. */
function missingIn(folder: string): string[] {
  const missing: string[] = [];
  for (let path = folder; statSync(path, { throwIfNoEntry: false }) === undefined; path = dirname(path)) missing.unshift(path);
  return missing;
}

function refusal(data: string, why: string, cause?: unknown): SeqError {
  const message = `--data must name a new or empty folder, or one that seqsvr dev made, got '${data}': ${why}`;
  return new SeqError('INVALID_ARGUMENT', message, { cause });
}

/** A process for good: a pid is used again, a pid with its start time is not. */
export interface ProcessMark {
  readonly pid: number;
  /** Boot and start time as the kernel counts them; '' where it does not tell. */
  readonly startedAt: string;
}

interface Content extends ProcessMark {
  readonly children: readonly ProcessMark[];
}

/** Attempts at taking the file while others take it or leave stale ones behind. */
const ATTEMPTS_MAX = 5;

/** Says which process runs on a data folder, so that a second one refuses. A file left by a dead process is no obstacle. */
export class PidFile {
  readonly #path: string;
  readonly #self = markOf(process.pid);
  /** Children of a supervisor that died without tidying up; some may still be ending. */
  readonly orphans: readonly ProcessMark[];

  private constructor(path: string, orphans: readonly ProcessMark[]) {
    this.#path = path;
    this.orphans = orphans;
  }

  /** Throws INVALID_ARGUMENT, naming the process, when one that lives holds the file. */
  static acquire(path: string): PidFile {
    const orphans: ProcessMark[] = [];
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt += 1) {
      const file = new PidFile(path, orphans);
      if (file.#create()) return file;
      const holder = readContent(path);
      if (holder !== undefined && isHeld(holder)) throw refusalInPidFile(path, holder);
      orphans.push(...(holder?.children ?? []));
      file.#removeStale();
    }
    throw new SeqError('INVALID_ARGUMENT', `'${path}' is taken by others again and again; is another seqsvr dev starting on this data?`);
  }

  /** Throws what `acquire` would because of a process that lives. Takes and makes nothing, so the answer holds only for now. */
  static refuseTwin(path: string): void {
    const holder = readContent(path);
    if (holder !== undefined && isHeld(holder)) throw refusalInPidFile(path, holder);
  }

  /** False once somebody deleted the folder under this process, and when another one has it since. */
  get isInPlace(): boolean {
    const holder = readContent(this.#path);
    return holder?.pid === this.#self.pid && holder.startedAt === this.#self.startedAt;
  }

  /** Remembers the children that run now, for whoever finds this file stale. Where that cannot be written, they are not remembered. */
  setChildren(pids: readonly number[]): void {
    if (!this.isInPlace) return;
    const aside = `${this.#path}.${process.pid}`;
    unlessRefused(() => {
      writeFileSync(aside, this.#text(pids));
      renameSync(aside, this.#path);
    });
  }

  release(): void {
    if (this.isInPlace) rmSync(this.#path, { force: true });
  }

  /** A link appears at once with its content, or not at all: of two starts one wins. */
  #create(): boolean {
    const aside = `${this.#path}.${process.pid}`;
    writeFileSync(aside, this.#text([]));
    try {
      linkSync(aside, this.#path);
      return true;
    } catch (error) {
      if (!hasCode(error, 'EEXIST')) throw error;
      return false;
    } finally {
      rmSync(aside, { force: true });
    }
  }

  /** Moves the stale file away. If it was somebody's fresh one by then, puts it back and refuses. */
  #removeStale(): void {
    const aside = `${this.#path}.${process.pid}.stale`;
    try {
      renameSync(this.#path, aside);
    } catch (error) {
      if (hasCode(error, 'ENOENT')) return;
      throw error;
    }
    const moved = readContent(aside);
    if (moved !== undefined && isHeld(moved)) {
      renameSync(aside, this.#path);
      throw refusalInPidFile(this.#path, moved);
    }
    rmSync(aside, { force: true });
  }

  #text(pids: readonly number[]): string {
    const content: Content = { ...this.#self, children: pids.map(markOf) };
    return `${JSON.stringify(content)}\n`;
  }
}

/** False for a zombie: it only waits for its parent to look. */
export function isAlive(mark: ProcessMark): boolean {
  try {
    process.kill(mark.pid, 0);
  } catch (error) {
    // EPERM: it is there, and somebody else's.
    if (!hasCode(error, 'EPERM')) return false;
  }
  const stat = readStat(mark.pid);
  return mark.startedAt === '' || (stat !== undefined && stat.state !== 'Z' && stat.startedAt === mark.startedAt);
}

export function markOf(pid: number): ProcessMark {
  return { pid, startedAt: readStat(pid)?.startedAt ?? '' };
}

/** Linux tells when a process started, in ticks since boot; elsewhere (undefined) the pid alone has to do. */
function readStat(pid: number): { readonly state: string | undefined; readonly startedAt: string } | undefined {
  try {
    const boot = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
    // The name, in parentheses, may hold anything. After it: the state, and 19 fields later the start time.
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    return { state: fields[0], startedAt: `${boot} ${fields[19]}` };
  } catch (error) {
    if (hasCode(error, 'ENOENT', 'ESRCH', 'EACCES')) return undefined;
    throw error;
  }
}

/** A file with this very pid and no start time was left by a former process that had the same pid, as in containers. */
function isHeld(holder: Content): boolean {
  if (holder.startedAt === '' && holder.pid === process.pid) return false;
  return isAlive(holder);
}

function readContent(path: string): Content | undefined {
  try {
    const content = JSON.parse(readFileSync(path, 'utf8')) as Partial<Content> | null;
    if (!Number.isSafeInteger(content?.pid) || (content?.pid ?? 0) < 1) return undefined;
    return { pid: content?.pid ?? 0, startedAt: content?.startedAt ?? '', children: content?.children ?? [] };
  } catch (error) {
    // Gone by now, or half a file after a power loss: nobody holds it.
    if (error instanceof SyntaxError || hasCode(error, 'ENOENT')) return undefined;
    throw error;
  }
}

function refusalInPidFile(path: string, holder: ProcessMark): SeqError {
  return new SeqError(
    'INVALID_ARGUMENT',
    `another seqsvr dev (pid ${holder.pid}) runs on this data ('${path}'); stop it first (Ctrl-C there, or kill ${holder.pid}), or choose other data with --data DIR`,
  );
}

/** How often the data folder of a dev cluster is looked after, in ms. */
export const LOOK_EVERY_MS = 1_000;

export interface DataWatch {
  /** Settles with the reason to end when the folder was deleted under the cluster, or another one was begun in its place. */
  readonly gone: Promise<string>;
  stop(): void;
}

/** While a dev cluster runs: keeps the logs of its nodes short, and notices when its data are deleted. */
export function watchData(options: {
  readonly clock: Clock;
  readonly pidFile: Pick<PidFile, 'isInPlace'>;
  readonly logFiles: readonly string[];
}): DataWatch {
  let stop: () => void = () => undefined;
  const gone = new Promise<string>((resolve) => {
    stop = every(options.clock, LOOK_EVERY_MS, () => {
      for (const file of options.logFiles) boundLog(file);
      if (!options.pidFile.isInPlace) resolve('its data folder was deleted');
    });
  });
  return { gone, stop: () => stop() };
}
