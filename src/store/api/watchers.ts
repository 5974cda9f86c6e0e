import { SeqError } from '../../base/errors.ts';
import { isNewer, type Version } from '../../model/version.ts';
import { versionToWire } from '../../rpc/codec/model.ts';
import type { Assignment, WatchResponse, WindowQuery } from '../../rpc/gen/seqsvr/v1/store.ts';
import type { Caller } from '../state/command.ts';

/** Maximum AllocSvrs that one leader pushes routing tables to. */
const WATCHERS_MAX = 10_000;
/** Maximum tables buffered in one stream. The stream of a slower reader is closed, and the reader opens a new one. */
const WAITING_TABLES_MAX = 16;

/** The part of a server stream that Watchers uses. */
export interface TableStream {
  readonly writableLength: number;
  write(response: WatchResponse): boolean;
  end(): void;
  on(event: 'cancelled' | 'close' | 'error', listener: () => void): unknown;
}

interface TableWatcher {
  readonly caller: Caller;
  seen: Version;
  query: WindowQuery;
}

type AssignmentOf = (caller: Caller, query: WindowQuery) => Assignment | undefined;

/** Pushes each new routing table to the watching AllocSvrs immediately. A push never extends a lease. */
export class TableWatchers {
  readonly #assignmentOf: AssignmentOf;
  readonly #version: () => Version;
  readonly #watchers = new Map<TableStream, TableWatcher>();

  constructor(parts: { readonly assignmentOf: AssignmentOf; readonly version: () => Version }) {
    this.#assignmentOf = parts.assignmentOf;
    this.#version = parts.version;
  }

  /** Throws RESOURCE_EXHAUSTED if there are too many watchers. */
  add(stream: TableStream, caller: Caller, seen: Version, query: WindowQuery): void {
    if (this.#watchers.size >= WATCHERS_MAX)
      throw new SeqError('RESOURCE_EXHAUSTED', `${WATCHERS_MAX} AllocSvrs are already watching`);
    const forget = (): void => void this.#watchers.delete(stream);
    stream.on('cancelled', forget);
    stream.on('close', forget);
    stream.on('error', forget);
    const watcher = { caller, seen, query };
    this.#watchers.set(stream, watcher);
    this.#push(stream, watcher);
  }

  /** Sends the current version to every watcher that does not have it. */
  push(): void {
    for (const [stream, watcher] of this.#watchers) this.#push(stream, watcher);
  }

  /** Ends every stream, so that the watchers look for the new leader. */
  close(): void {
    for (const stream of this.#watchers.keys()) stream.end();
    this.#watchers.clear();
  }

  #push(stream: TableStream, watcher: TableWatcher): void {
    const version = this.#version();
    if (!isNewer(version, watcher.seen)) return;
    if (stream.writableLength >= WAITING_TABLES_MAX) {
      this.#watchers.delete(stream);
      return stream.end();
    }
    watcher.seen = version;
    stream.write({ assignment: this.#assignmentOf(watcher.caller, watcher.query) });
    watcher.query = { ...watcher.query, since: versionToWire(version), firstBlock: 0 };
  }
}
