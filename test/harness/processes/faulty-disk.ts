import { execFileSync } from 'node:child_process';
import {
  closeSync,
  existsSync,
  ftruncateSync,
  mkdirSync,
  openSync,
  readdirSync,
  readFileSync,
  readSync,
  rmSync,
  statSync,
  truncateSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import { messageOf } from '../../../src/base/errors.ts';
import type { Random } from '../../../src/base/random.ts';

/** The byte offset of each field of `struct control` in shim/faulty-disk.c. CONTROL_BYTES is the struct's size. */
const AT = {
  mode: 0,
  after: 4,
  once: 8,
  hangMs: 12,
  isFull: 16,
  spaceLeft: 24,
  syncs: 32,
  failed: 40,
  lied: 48,
  hung: 56,
  refused: 64,
} as const;
const CONTROL_BYTES = 72;
const MODE = { honest: 0, fails: 1, lies: 2, hangs: 3 } as const;

/** Counts a disk's syncs and injected faults since the disk was created. `refused` counts writes, the rest syncs. */
export interface DiskCounts {
  readonly syncs: number;
  readonly failed: number;
  readonly lied: number;
  readonly hung: number;
  readonly refused: number;
}

/** Returns the reason why the preloaded C libraries (shims) cannot be built here, or undefined if they can. */
export function whyNoShim(): string | undefined {
  if (process.platform !== 'linux') return 'disks can be made faulty on Linux only';
  try {
    execFileSync('gcc', ['--version'], { stdio: 'ignore' });
    return undefined;
  } catch (error) {
    return `disks cannot be made faulty here (gcc is needed): ${messageOf(error).split('\n', 1)[0]}`;
  }
}

/** Compiles a C file of shim/ into a library for LD_PRELOAD in `folder`, and returns the library's path. */
export function buildShim(folder: string, name = 'faulty-disk'): string {
  const library = join(folder, `${name}.so`);
  const source = join(import.meta.dirname, 'shim', `${name}.c`);
  execFileSync('gcc', ['-shared', '-fPIC', '-O2', '-Wall', '-Werror', '-o', library, source, '-ldl'], {
    stdio: 'pipe',
  });
  return library;
}

/** Injects disk faults into one node's data directory through a preloaded library. It outlives node restarts. */
export class FaultyDisk {
  readonly #dataDir: string;
  readonly #ledger: string;
  readonly #controlPath: string;
  readonly #control: number;
  readonly #library: string;

  /** Creates `folder`, which holds the shim's control file and its record of the synced bytes. */
  constructor(options: { readonly library: string; readonly folder: string; readonly dataDir: string }) {
    this.#library = options.library;
    this.#dataDir = options.dataDir;
    this.#ledger = join(options.folder, 'ledger');
    this.#controlPath = join(options.folder, 'control');
    mkdirSync(this.#ledger, { recursive: true });
    this.#control = openSync(this.#controlPath, 'w+');
    ftruncateSync(this.#control, CONTROL_BYTES);
  }

  /** The environment variables that make the node's process use this disk. */
  get env(): Readonly<Record<string, string>> {
    return {
      LD_PRELOAD: this.#library,
      FAULTY_DISK_ROOT: this.#dataDir,
      FAULTY_DISK_CONTROL: this.#controlPath,
      FAULTY_DISK_LEDGER: this.#ledger,
      // I/O through io_uring would bypass libc, and therefore the shim.
      UV_USE_IO_URING: '0',
    };
  }

  get counts(): DiskCounts {
    return {
      syncs: this.#count(AT.syncs),
      failed: this.#count(AT.failed),
      lied: this.#count(AT.lied),
      hung: this.#count(AT.hung),
      refused: this.#count(AT.refused),
    };
  }

  /** Lets `after` more syncs succeed, then fails syncs with EIO. With `once`, only one sync fails. */
  failSync({ after, once }: { readonly after: number; readonly once: boolean }): void {
    this.#set(AT.after, after);
    this.#set(AT.once, once ? 1 : 0);
    this.#set(AT.mode, MODE.fails);
  }

  /** Makes every later sync report success without syncing anything. */
  lie(): void {
    this.#set(AT.mode, MODE.lies);
  }

  /** Delays every later sync by `ms`. heal() also releases the syncs that are already waiting. */
  hang(ms: number): void {
    this.#set(AT.hangMs, ms);
    this.#set(AT.mode, MODE.hangs);
  }

  /** Lets the disk accept only `bytes` more bytes. Further writes fail with ENOSPC. */
  fill(bytes: number): void {
    const value = Buffer.alloc(8);
    value.writeBigInt64LE(BigInt(bytes));
    writeSync(this.#control, value, 0, 8, AT.spaceLeft);
    this.#set(AT.isFull, 1);
  }

  heal(): void {
    this.#set(AT.mode, MODE.honest);
    this.#set(AT.isFull, 0);
  }

  /**
   * Simulates a power loss, after the node's process has been killed. It truncates each file to its synced length and
   * undoes unsynced overwrites. A random part of the unsynced tail may survive, as it could on a real disk. Returns the
   * number of bytes lost.
   */
  losePower(random: Random): number {
    let lostBytes = 0;
    for (const name of readdirSync(this.#dataDir, { recursive: true, encoding: 'utf8' })) {
      const path = join(this.#dataDir, name);
      const { ino, size, mode } = statSync(path);
      if ((mode & 0o170000) !== 0o100000) continue;
      lostBytes += this.#undo(path, ino);
      const synced = Math.min(size, this.#syncedBytes(ino));
      const kept = synced + random.below(size - synced + 1) * random.below(2);
      if (kept < size) truncateSync(path, kept);
      lostBytes += size - kept;
    }
    this.noteAllSynced();
    return lostBytes;
  }

  /** Marks the directory's current contents as synced. Call it after the test itself has put files there. */
  noteAllSynced(): void {
    // Discard the old records, because new files may have reused the inodes of deleted ones.
    rmSync(this.#ledger, { recursive: true });
    mkdirSync(this.#ledger);
    for (const name of readdirSync(this.#dataDir, { recursive: true, encoding: 'utf8' })) {
      const { ino, size } = statSync(join(this.#dataDir, name));
      const value = Buffer.alloc(8);
      value.writeBigUInt64LE(BigInt(size));
      const file = openSync(join(this.#ledger, String(ino)), 'w');
      writeSync(file, value);
      closeSync(file);
    }
  }

  close(): void {
    closeSync(this.#control);
  }

  #syncedBytes(inode: number): number {
    const path = join(this.#ledger, String(inode));
    return existsSync(path) ? Number(readFileSync(path).readBigUInt64LE(0)) : 0;
  }

  /** Undoes the file's unsynced overwrites, newest first, and returns the number of bytes restored. */
  #undo(path: string, inode: number): number {
    const note = join(this.#ledger, `${inode}.undo`);
    if (!existsSync(note)) return 0;
    const records: { at: number; bytes: Buffer }[] = [];
    const all = readFileSync(note);
    for (let at = 0; at + 16 <= all.length;) {
      const length = Number(all.readBigUInt64LE(at + 8));
      records.push({ at: Number(all.readBigUInt64LE(at)), bytes: all.subarray(at + 16, at + 16 + length) });
      at += 16 + length;
    }
    const file = openSync(path, 'r+');
    for (const { at, bytes } of records.reverse()) writeSync(file, bytes, 0, bytes.length, at);
    closeSync(file);
    return records.reduce((sum, { bytes }) => sum + bytes.length, 0);
  }

  #set(at: number, value: number): void {
    const bytes = Buffer.alloc(4);
    bytes.writeUInt32LE(value);
    writeSync(this.#control, bytes, 0, 4, at);
  }

  #count(at: number): number {
    const bytes = Buffer.alloc(8);
    readSync(this.#control, bytes, 0, 8, at);
    return Number(bytes.readBigUInt64LE(0));
  }
}
