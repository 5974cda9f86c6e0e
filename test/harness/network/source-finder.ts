import { readdirSync, readFileSync, readlinkSync } from 'node:fs';
import type { Socket } from 'node:net';

/**
 * Finds the process that opened an incoming loopback connection, using the kernel's socket table and the open files of
 * each process. It works only on Linux.
 */
export class SourceFinder {
  readonly #pids: () => ReadonlyMap<number, string>;

  /** `pids` returns the names of the candidate processes, by pid. */
  constructor(pids: () => ReadonlyMap<number, string>) {
    this.#pids = pids;
  }

  /** Returns the name of the process that opened the connection, or undefined if no candidate did. */
  placeOf({ remotePort, localPort }: Socket): string | undefined {
    const inode = inodeOf(remotePort ?? 0, localPort ?? 0);
    if (inode === undefined) return undefined;
    for (const [pid, name] of this.#pids()) if (holds(pid, `socket:[${inode}]`)) return name;
    return undefined;
  }
}

/** Returns the inode of the socket at the other end of a connection. That socket's local port is our remote port. */
function inodeOf(port: number, peerPort: number): string | undefined {
  const hex = (value: number): string => value.toString(16).toUpperCase().padStart(4, '0');
  for (const line of readFileSync('/proc/net/tcp', 'utf8').split('\n').slice(1)) {
    const fields = line.trim().split(/\s+/);
    if (fields[1]?.endsWith(`:${hex(port)}`) && fields[2]?.endsWith(`:${hex(peerPort)}`)) return fields[9];
  }
  return undefined;
}

function holds(pid: number, link: string): boolean {
  const folder = `/proc/${pid}/fd`;
  return filesOf(folder).some((name) => {
    try {
      return readlinkSync(`${folder}/${name}`) === link;
    } catch (error) {
      return isGone(error);
    }
  });
}

function filesOf(folder: string): readonly string[] {
  try {
    return readdirSync(folder);
  } catch (error) {
    isGone(error);
    return [];
  }
}

/** Returns false for ENOENT, because a process or its file can vanish during the scan. Rethrows any other error. */
function isGone(error: unknown): false {
  if (error instanceof Error && 'code' in error && error.code === 'ENOENT') return false;
  throw error;
}
