import { existsSync } from 'node:fs';
import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { isoTime, wallMsOf } from '../../base/clock.js';
import { syncDirectory, writeFileDurably } from '../../base/durable-file.js';

/** When `serve` last ran on a store's directory. A file's own date is no substitute, because copying changes it. */
export class LastRunFile {
  readonly path: string;
  readonly #dataDir: string;

  constructor(dataDir: string) {
    this.#dataDir = dataDir;
    this.path = join(dataDir, 'last-run');
  }

  /** Returns Unix ms, `undefined` without the file, or NaN if it is damaged. Rejects on I/O errors. */
  async read(): Promise<number | undefined> {
    if (!existsSync(this.path)) return undefined;
    const text = (await readFile(this.path, 'utf8')).trim();
    // The parser would find a date in almost any text.
    return /^\d{4}-\d\d-\d\dT[\d:.]+Z$/.test(text) ? wallMsOf(text) : Number.NaN;
  }

  write(wallMs: number): Promise<void> {
    return writeFileDurably(this.path, `${isoTime(wallMs)}\n`);
  }

  async remove(): Promise<void> {
    if (!existsSync(this.path)) return;
    await rm(this.path);
    await syncDirectory(this.#dataDir);
  }
}
