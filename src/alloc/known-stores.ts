import { readFile, rm } from 'node:fs/promises';
import { join } from 'node:path';
import { writeFileDurably } from '../base/durable-file.ts';
import { hasCode, optional } from '../base/errors.ts';
import type { KnownStores } from '../store/client/client.ts';
import { makePrivateFolder, OWNER_ONLY } from '../base/private-files.ts';

const FILE = 'stores.json';
/** A cluster has at most 7 members, even during a membership change. A file with far more is invalid. */
const STORES_MAX = 64;

interface Known extends KnownStores {
  /** The IP addresses of the AllocSvr that wrote the file. They are only a hint. */
  readonly hostAddresses?: readonly string[] | undefined;
  /** The `host:port` of the AllocSvrs that its probes have reached. They are such a hint too. */
  readonly reached?: readonly string[] | undefined;
}

/**
 * Persists the founding that an AllocSvr has served, and its stores, since those in the config file may all have been
 * replaced. Without the file, the AllocSvr trusts its config file alone.
 */
export class KnownStoresFile {
  readonly #folder: string;
  #writing: Promise<void> = Promise.resolve();

  /** `folder` belongs to this AllocSvr alone. The first write creates it. */
  constructor(folder: string) {
    this.#folder = folder;
  }

  /** Returns `undefined` if the file is missing or invalid. Rejects on other I/O errors. */
  async read(): Promise<Known | undefined> {
    try {
      return parse(JSON.parse(await readFile(join(this.#folder, FILE), 'utf8')));
    } catch (error) {
      if (hasCode(error, 'ENOENT') || error instanceof SyntaxError) return undefined;
      throw error;
    }
  }

  /** Replaces the file atomically. Writes run in call order and reject on I/O errors. */
  write(known: Known): Promise<void> {
    const writing = this.#writing.then(() => this.#write(known));
    this.#writing = writing.catch(() => undefined);
    return writing;
  }

  /** Removes the file, so that the next start accepts any founding. Rejects on I/O errors. */
  remove(): Promise<void> {
    return rm(join(this.#folder, FILE), { force: true });
  }

  async #write({ clusterId, foundingId, stores, hostAddresses, reached }: Known): Promise<void> {
    makePrivateFolder(this.#folder);
    const content = { format: 1, clusterId, foundingId, stores, hostAddresses, reached };
    await writeFileDurably(join(this.#folder, FILE), `${JSON.stringify(content, undefined, 2)}\n`, {
      mode: OWNER_ONLY.file,
    });
  }
}

function parse(value: unknown): Known | undefined {
  if (typeof value !== 'object' || value === null) return undefined;
  const { clusterId, foundingId, stores, hostAddresses, reached } = value as Partial<Record<string, unknown>>;
  if (!isId(clusterId) || !isList(stores) || (foundingId !== undefined && !isId(foundingId))) return undefined;
  return {
    clusterId,
    ...optional('foundingId', foundingId),
    stores,
    ...(isList(hostAddresses) && { hostAddresses }),
    ...(isList(reached) && { reached }),
  };
}

function isList(value: unknown): value is string[] {
  return Array.isArray(value) && value.length <= STORES_MAX && value.every((item) => typeof item === 'string');
}

function isId(value: unknown): value is string {
  return typeof value === 'string' && /^[0-9a-f]{32}$/.test(value);
}
