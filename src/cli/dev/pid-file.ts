import { readFileSync, renameSync, rmSync } from 'node:fs';
import { createFileSync, replaceFileSync } from '../../base/durable-file.ts';
import { hasCode, SeqError, ignoreSystemErrors } from '../../base/errors.ts';

/** How often to try to acquire the file while other processes compete for it or leave stale files. */
const ATTEMPTS_MAX = 5;

/** Identifies a process uniquely. Pids are reused, so the start time is included. */
export interface ProcessIdentity {
  readonly pid: number;
  /** The kernel's boot id and the process start time, or '' if the platform does not report them. */
  readonly startedAt: string;
}

interface PidFileContent extends ProcessIdentity {
  readonly children: readonly ProcessIdentity[];
}

/** Locks a data directory against a second dev cluster. A file left by a dead process is replaced. */
export class PidFile {
  readonly #path: string;
  readonly #self = identityOf(process.pid);
  /** The children of a previous supervisor that died without cleaning up. Some may still be running. */
  readonly orphans: readonly ProcessIdentity[];

  private constructor(path: string, orphans: readonly ProcessIdentity[]) {
    this.#path = path;
    this.orphans = orphans;
  }

  /** Throws INVALID_ARGUMENT if a live process holds the file. */
  static acquire(path: string): PidFile {
    const orphans: ProcessIdentity[] = [];
    for (let attempt = 0; attempt < ATTEMPTS_MAX; attempt += 1) {
      const file = new PidFile(path, orphans);
      if (file.#create()) return file;
      const holder = readContent(path);
      if (holder !== undefined && isHeld(holder)) throw alreadyRunning(path, holder);
      orphans.push(...(holder?.children ?? []));
      file.#removeStale();
    }
    throw new SeqError(
      'INVALID_ARGUMENT',
      `'${path}' could not be locked after several attempts; is another seqsvr dev starting on this data?`,
    );
  }

  /** Throws if a live process holds the file. It takes no lock, so a later acquire() can still fail. */
  static checkNotHeld(path: string): void {
    const holder = readContent(path);
    if (holder !== undefined && isHeld(holder)) throw alreadyRunning(path, holder);
  }

  /** False if the file was deleted or now belongs to another process. */
  get isOwned(): boolean {
    const holder = readContent(this.#path);
    return holder?.pid === this.#self.pid && holder.startedAt === this.#self.startedAt;
  }

  /** Records the running children, so that the next start can find them after a crash. Write errors are ignored. */
  setChildren(pids: readonly number[]): void {
    if (!this.isOwned) return;
    const temporary = `${this.#path}.${process.pid}`;
    ignoreSystemErrors(() => replaceFileSync(this.#path, this.#text(pids), { isDurable: false, temporary }));
  }

  [Symbol.dispose](): void {
    if (this.isOwned) rmSync(this.#path, { force: true });
  }

  #create(): boolean {
    return createFileSync(this.#path, this.#text([]), { temporary: `${this.#path}.${process.pid}` });
  }

  /** Removes a stale file. If a live process has replaced it in the meantime, restores it and throws. */
  #removeStale(): void {
    const tempPath = `${this.#path}.${process.pid}.stale`;
    try {
      renameSync(this.#path, tempPath);
    } catch (error) {
      if (hasCode(error, 'ENOENT')) return;
      throw error;
    }
    const moved = readContent(tempPath);
    if (moved !== undefined && isHeld(moved)) {
      renameSync(tempPath, this.#path);
      throw alreadyRunning(this.#path, moved);
    }
    rmSync(tempPath, { force: true });
  }

  #text(pids: readonly number[]): string {
    const content: PidFileContent = { ...this.#self, children: pids.map(identityOf) };
    return `${JSON.stringify(content)}\n`;
  }
}

/** A zombie process counts as dead. */
export function isAlive(identity: ProcessIdentity): boolean {
  try {
    process.kill(identity.pid, 0);
  } catch (error) {
    // EPERM means that the process exists but belongs to another user.
    if (!hasCode(error, 'EPERM')) return false;
  }
  const stat = readStat(identity.pid);
  return (
    identity.startedAt === '' || (stat !== undefined && stat.state !== 'Z' && stat.startedAt === identity.startedAt)
  );
}

export function identityOf(pid: number): ProcessIdentity {
  return { pid, startedAt: readStat(pid)?.startedAt ?? '' };
}

/** Reads the state and start time of a process from Linux's /proc. Returns `undefined` if they are unavailable. */
function readStat(pid: number): { readonly state: string | undefined; readonly startedAt: string } | undefined {
  try {
    const boot = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();
    const stat = readFileSync(`/proc/${pid}/stat`, 'utf8');
    // The name in parentheses may contain any character. The state follows it, and the start time 19 fields later.
    const fields = stat.slice(stat.lastIndexOf(')') + 2).split(' ');
    return { state: fields[0], startedAt: `${boot} ${fields[19]}` };
  } catch (error) {
    if (hasCode(error, 'ENOENT', 'ESRCH', 'EACCES')) return undefined;
    throw error;
  }
}

/** A file with our own pid and no start time was left by an earlier process with that pid, as in containers. */
function isHeld(holder: PidFileContent): boolean {
  if (holder.startedAt === '' && holder.pid === process.pid) return false;
  return isAlive(holder);
}

function readContent(path: string): PidFileContent | undefined {
  try {
    const content = JSON.parse(readFileSync(path, 'utf8')) as Partial<PidFileContent> | null;
    if (!Number.isSafeInteger(content?.pid) || (content?.pid ?? 0) < 1) return undefined;
    return { pid: content?.pid ?? 0, startedAt: content?.startedAt ?? '', children: content?.children ?? [] };
  } catch (error) {
    // No process holds a file that was deleted, or truncated by a power loss.
    if (error instanceof SyntaxError || hasCode(error, 'ENOENT')) return undefined;
    throw error;
  }
}

function alreadyRunning(path: string, holder: ProcessIdentity): SeqError {
  return new SeqError(
    'INVALID_ARGUMENT',
    `another seqsvr dev (pid ${holder.pid}) runs on this data ('${path}'); ` +
      `stop it first (Ctrl-C there, or kill ${holder.pid}), or choose another folder with --data DIR`,
  );
}
