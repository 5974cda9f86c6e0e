import { mkdir, open, readFile, rename } from 'node:fs/promises';
import { join } from 'node:path';
import { hasCode } from '../base/errors.js';

const FILE = 'stores.json';
/** A cluster has at most 7 members, even during a membership change. A file with far more is invalid. */
const STORES_MAX = 64;

/** The last known stores of the cluster. The stores in the config file may all have been replaced since. */
interface KnownStores {
  /** 32 hex digits. */
  readonly clusterId: string;
  /** `host:port` of each store. */
  readonly stores: readonly string[];
}

/** Persists KnownStores. Losing the file is safe, because the config file also lists stores. */
export class KnownStoresFile {
  readonly #folder: string;
  #writing: Promise<void> = Promise.resolve();

  /** `folder` belongs to this AllocSvr alone. The first write creates it. */
  constructor(folder: string) {
    this.#folder = folder;
  }

  /** Returns `undefined` if the file is missing or invalid. Rejects on other I/O errors. */
  async read(): Promise<KnownStores | undefined> {
    try {
      return parse(JSON.parse(await readFile(join(this.#folder, FILE), 'utf8')));
    } catch (error) {
      if (hasCode(error, 'ENOENT') || error instanceof SyntaxError) return undefined;
      throw error;
    }
  }

  /** Replaces the file atomically. Writes run in call order and reject on I/O errors. */
  write(known: KnownStores): Promise<void> {
    const writing = this.#writing.then(() => this.#write(known));
    this.#writing = writing.catch(() => undefined);
    return writing;
  }

  async #write({ clusterId, stores }: KnownStores): Promise<void> {
    await mkdir(this.#folder, { recursive: true });
    const path = join(this.#folder, FILE);
    const file = await open(`${path}.new`, 'w');
    try {
      await file.writeFile(`${JSON.stringify({ format: 1, clusterId, stores }, undefined, 2)}\n`);
      await file.sync();
    } finally {
      await file.close();
    }
    await rename(`${path}.new`, path);
  }
}

function parse(value: unknown): KnownStores | undefined {
  if (typeof value !== 'object' || value === null) return undefined;
  const { clusterId, stores } = value as Partial<Record<string, unknown>>;
  const isList = Array.isArray(stores) && stores.length <= STORES_MAX && stores.every((store) => typeof store === 'string');
  return typeof clusterId === 'string' && /^[0-9a-f]{32}$/.test(clusterId) && isList ? { clusterId, stores } : undefined;
}
