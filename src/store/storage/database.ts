import type { DataDir } from './data-dir.js';

/** An open file, as far as the marker needs one. */
export interface DiskFile {
  read(buffer: Buffer, offset: number, length: number, position: number): Promise<{ readonly bytesRead: number }>;
  write(buffer: Buffer, offset: number, length: number, position: number): Promise<{ readonly bytesWritten: number }>;
  datasync(): Promise<void>;
  close(): Promise<void>;
}

/** What a data directory lies on. Files in production; the simulator brings a disk that tears, lies and fails when a seed says so. */
export interface Disk {
  /** As `openDatabase` promises. */
  openDatabase(dataDir: DataDir): Promise<Database>;
  /** For reading and writing; `how`: 'w+' begins anew, 'r+' rejects with ENOENT when it is not there. */
  openFile(path: string, how: 'w+' | 'r+'): Promise<DiskFile>;
}

export type Operation = { readonly type: 'put'; readonly key: string; readonly value: Uint8Array } | { readonly type: 'del'; readonly key: string };

/** A database as far as it is used here. What was written with `sync` is on disk when it resolves; the first error is final. */
export interface Database {
  get(key: string): Promise<Uint8Array | undefined>;
  getSync(key: string): Uint8Array | undefined;
  put(key: string, value: Uint8Array, options: { readonly sync: true }): Promise<void>;
  /** All of it or nothing. */
  batch(operations: Operation[], options: { readonly sync: true }): Promise<void>;
  /** In key order. */
  iterator(range: { readonly gte: string; readonly lt: string }): AsyncIterable<[string, Uint8Array]>;
  clear(): Promise<void>;
  close(): Promise<void>;
}
