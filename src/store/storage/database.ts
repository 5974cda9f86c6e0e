import type { DataDir } from './data-dir.ts';

/** A batch with more records is prepared over several turns of the event loop. A long range has thousands. */
export const RECORDS_PER_TURN_MAX = 1_000;

/** The part of a file handle that the marker uses. */
export interface DiskFile {
  read(buffer: Buffer, offset: number, length: number, position: number): Promise<{ readonly bytesRead: number }>;
  write(buffer: Buffer, offset: number, length: number, position: number): Promise<{ readonly bytesWritten: number }>;
  datasync(): Promise<void>;
  close(): Promise<void>;
}

/** The storage engine and file system. The simulator substitutes a disk that tears, loses and fails writes. */
export interface Disk {
  /** Follows the contract of `openDatabase` in classic-level.ts. */
  openDatabase(dataDir: DataDir): Promise<Database>;
  /** Opens a file for reading and writing. 'w+' truncates or creates it, and 'r+' rejects with ENOENT if missing. */
  openFile(path: string, flags: 'w+' | 'r+'): Promise<DiskFile>;
}

export type DatabaseOperation =
  | { readonly type: 'put'; readonly key: string; readonly value: Uint8Array }
  | { readonly type: 'del'; readonly key: string };

/** An ordered key-value store. A write with `sync` is durable when it resolves. The first error is final. */
export interface Database {
  get(key: string): Promise<Uint8Array | undefined>;
  getSync(key: string): Uint8Array | undefined;
  /** Applies the operations atomically. */
  batch(operations: DatabaseOperation[], options: { readonly sync: true }): Promise<void>;
  /** Iterates in key order. */
  iterator(range: { readonly gte: string; readonly lt: string }): AsyncIterable<[string, Uint8Array]>;
  /** Lets other events run while a large batch is prepared. */
  pause(): Promise<void>;
  clear(): Promise<void>;
  close(): Promise<void>;
}
