import { readFileSync, readlinkSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { replaceFileSync } from '../base/durable-file.ts';
import { hasCode } from '../base/errors.ts';
import type { TlsFiles } from '../config/tls.ts';
import { isDialable } from '../model/address.ts';
import { parseAllocId, parseIncarnation } from '../model/ids.ts';
import type { Caller } from '../store/client/client.ts';

/** Names the directory of the notes. It is no config key, so a release that does not know it still starts. */
export const RUNTIME_DIR_ENV = 'SEQSVR_RUNTIME_DIR';
export const NOTE_SUFFIX = '.note';

/** An incarnation, and all that a report of its death needs, so that the reporter loads no config. */
export interface NotedAlloc extends Caller {
  readonly clusterId: string;
  readonly stores: readonly string[];
  readonly tls?: TlsFiles | undefined;
}

/** Records which process runs an AllocSvr's incarnation, so that the kernel can later prove its death. */
export class ProcessNote {
  readonly #file: string;
  readonly #name: string;
  #written = '';

  constructor({ folder, name }: { readonly folder: string; readonly name: string }) {
    this.#file = join(folder, `${name}${NOTE_SUFFIX}`);
    this.#name = name;
  }

  /** Throws an I/O error once for each content. No fsync here: a note proves nothing after a reboot. */
  write(alloc: NotedAlloc): void {
    if (JSON.stringify(alloc) === this.#written) return;
    this.#written = JSON.stringify(alloc);
    const text = JSON.stringify({ ...alloc, pid: process.pid, pidScope: ownPidScope() });
    replaceFileSync(this.#file, text, { isDurable: false });
  }

  remove(): void {
    rmSync(this.#file, { force: true });
  }

  /** Returns the noted incarnation only if it is certainly dead. A missing or damaged note proves nothing. */
  provenDead(cluster?: string): NotedAlloc | undefined {
    try {
      const note = JSON.parse(readFileSync(this.#file, 'utf8')) as NotedAlloc & { pid: number; pidScope: string };
      const { allocId, incarnation, clusterId, stores, tls } = note;
      if (!/^[0-9a-f]{32}$/.test(clusterId) || !stores.every(isDialable)) return undefined;
      if (allocId !== this.#name || clusterId !== (cluster ?? clusterId)) return undefined;
      if (note.pidScope !== ownPidScope() || !isGone(note.pid)) return undefined;
      return { allocId: parseAllocId(allocId), incarnation: parseIncarnation(incarnation), clusterId, stores, tls };
    } catch {
      return undefined;
    }
  }
}

/** A pid has a meaning only within one boot and one pid namespace. Throws without the /proc of Linux. */
function ownPidScope(): string {
  const bootId = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();
  if (bootId === '') throw new Error('the boot id of this machine is hidden');
  return `${bootId} ${readlinkSync('/proc/self/ns/pid')}`;
}

/** Only ESRCH is proof: /proc may hide a live process, and a sandbox may forbid signalling it. */
function isGone(pid: number): boolean {
  try {
    if (pid > 0) process.kill(pid, 0);
    return false;
  } catch (error) {
    return hasCode(error, 'ESRCH');
  }
}
