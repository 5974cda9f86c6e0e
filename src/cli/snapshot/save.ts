import { existsSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { isoTime, systemClock } from '../../base/clock.ts';
import { formatAge } from '../../base/duration.ts';
import { SeqError } from '../../base/errors.ts';
import { statIfExists } from '../../base/file-stats.ts';
import { systemRandom } from '../../base/random.ts';
import { EXIT, RefusedError } from '../../daemon/exit.ts';
import { programVersion } from '../../daemon/version.ts';
import { NEWEST_LEVEL } from '../../model/cluster-level.ts';
import { showVersion } from '../../model/version.ts';
import type { Channel, StreamError } from '../../rpc/client/channel.ts';
import { AdminServiceService as Admin, type SaveSnapshotResponse } from '../../rpc/gen/seqsvr/v1/admin.ts';
import { type SnapshotCounts, SnapshotWriter } from '../../store/snapshot/file.ts';
import { type SnapshotHeader, type SnapshotMetadata, metadataFromWire } from '../../store/snapshot/metadata.ts';
import type { ConnectionArgs } from '../connect/connection.ts';
import { print } from '../print/output.ts';
import { type ClusterSession, withSession } from '../connect/session.ts';
import type { Streams } from '../print/terminal.ts';

/** A stream that is silent for this long is abandoned. The leader is then looked up again if time remains. */
const STALL_MS = 10_000;

export interface SavedSnapshot extends SnapshotMetadata {
  readonly file: string;
  readonly fileBytes: number;
}

/** `seqctl snapshot save FILE` writes the leader's quorum-confirmed state to a file, atomically. */
export function snapshotSave(args: ConnectionArgs & { readonly file: string }, voices: Streams): Promise<number> {
  const file = targetPath(args.file);
  return withSession(args, async (session) => {
    const body = savedSummary(await save(session, file));
    const table =
      `${body.file}: ${body.fileBytes} bytes, ` +
      `cluster ${body.clusterId} at index ${body.index}, sha256 ${body.sha256}\n`;
    print(voices.output, args.output, { kind: 'SnapshotSaved', body, table });
    return EXIT.ok;
  });
}

/** Downloads a snapshot from the current leader, retrying until the session's deadline. */
export function save(session: ClusterSession, file: string): Promise<SavedSnapshot> {
  return session.finder.callLeader(async (channel) => {
    try {
      return await receive(channel, file, session);
    } catch (error) {
      // A failed download has no side effects, so every error is definite.
      throw SeqError.is(error) ? error.with({ definite: true }) : error;
    }
  });
}

/** Returns the output fields that describe a snapshot file. */
export function snapshotSummary(
  file: string,
  header: SnapshotHeader,
  { counts, nowMs }: { readonly counts: SnapshotCounts; readonly nowMs: number },
) {
  const { clusterId, version, index, term, takenAtMs, stateHash, dataBytes, growth, writtenBy } = header;
  return {
    file,
    clusterId,
    version: showVersion(version),
    index: BigInt(index),
    term: BigInt(term),
    takenAt: isoTime(takenAtMs),
    age: formatAge(nowMs - takenAtMs),
    stateHash,
    dataBytes,
    writtenBy,
    growth,
    ...counts,
  };
}

/** Formats a snapshot summary with one field per line. */
export function snapshotTable({ growth, members, ...fields }: ReturnType<typeof snapshotSummary>): string {
  const lines = Object.entries(fields).map(([name, value]) => `${name}: ${String(value)}`);
  const rate =
    growth === undefined
      ? 'not known'
      : `${growth.maxSeqPerSecond} a second at most, observed for ${formatAge(growth.observedMs)}`;
  return `${[...lines, `members: ${members.join(', ')}`, `growth of the busiest section: ${rate}`].join('\n')}\n`;
}

/** Resolves the target path. Throws RefusedError if it exists, and INVALID_ARGUMENT if its directory does not. */
function targetPath(given: string): string {
  const file = resolve(given);
  if (existsSync(file))
    throw new RefusedError(`nothing was done: ${file} already exists; choose another name, or remove it`);
  requireFolder(dirname(file));
  return file;
}

/** Throws INVALID_ARGUMENT if the directory is missing. It is not created, because its disk may be unmounted. */
export function requireFolder(given: string): string {
  const folder = resolve(given);
  if (statIfExists(folder)?.isDirectory()) return folder;
  throw new SeqError('INVALID_ARGUMENT', `there is no folder ${folder}`);
}

/** Writes one stream to the file. Partial data is discarded, because a retry may get a snapshot at another index. */
async function receive(channel: Channel, file: string, session: ClusterSession): Promise<SavedSnapshot> {
  const stream = channel.serverStream(Admin.saveSnapshot, { clusterId: '', knownLevel: NEWEST_LEVEL });
  const timeoutMs = (): number => Math.min(STALL_MS, session.finder.leftMs);
  const stallTimer = new StallTimer(timeoutMs, () =>
    stream.destroy(new SeqError('UNAVAILABLE', `${channel.address} stopped sending the snapshot`)),
  );
  let writer: SnapshotWriter | undefined;
  let metadata: SnapshotMetadata | undefined;
  try {
    let receivedBytes = 0;
    // Each chunk is written before the next is read, which provides backpressure.
    for await (const message of stream) {
      stallTimer.restart();
      const { part } = message as SaveSnapshotResponse;
      if (part?.$case === 'title' && metadata === undefined) {
        metadata = metadataFromWire(part.value);
        writer = await SnapshotWriter.begin(file, metadata, { writtenBy: programVersion(), random: systemRandom });
      } else if (part?.$case === 'data' && metadata !== undefined && writer !== undefined) {
        await writer.add(part.value);
        receivedBytes += part.value.length;
        session.progress(`${file}: ${Math.floor((receivedBytes * 10) / metadata.totalBytes) * 10}%`);
      } else
        throw new SeqError(
          'PROTOCOL',
          `${channel.address} sent snapshot messages out of order: expected the title, then data`,
        );
    }
    if (metadata === undefined || writer === undefined)
      throw new SeqError('PROTOCOL', `${channel.address} closed the stream without sending a snapshot`);
    return { ...metadata, file, fileBytes: await writer.finish() };
  } catch (error) {
    stream.cancel();
    await writer?.discard();
    throw isStreamError(error) ? channel.errorOf(error) : error;
  } finally {
    stallTimer.stop();
  }
}

function isStreamError(error: unknown): error is StreamError {
  return error instanceof Error && !(error instanceof SeqError) && 'metadata' in error && 'details' in error;
}

/** Calls `onStall` once if restart() is not called within the timeout. */
class StallTimer {
  readonly #timeoutMs: () => number;
  readonly #onStall: () => void;
  #cancel: () => void = () => undefined;

  constructor(timeoutMs: () => number, onStall: () => void) {
    this.#timeoutMs = timeoutMs;
    this.#onStall = onStall;
    this.restart();
  }

  restart(): void {
    this.#cancel();
    this.#cancel = systemClock.after(this.#timeoutMs(), this.#onStall);
  }

  stop(): void {
    this.#cancel();
  }
}

/** Returns the output fields of `snapshot save`. */
function savedSummary({ file, fileBytes, clusterId, version, index, term, takenAtMs, sha256 }: SavedSnapshot) {
  return {
    file,
    fileBytes,
    clusterId,
    version: showVersion(version),
    index: BigInt(index),
    term: BigInt(term),
    takenAt: isoTime(takenAtMs),
    sha256: sha256.toString('hex'),
  };
}
