import { existsSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import { isoTime, systemClock } from '../../base/clock.js';
import { formatAge } from '../../base/duration.js';
import { SeqError } from '../../base/errors.js';
import { systemRandom } from '../../base/random.js';
import { EXIT, RefusedError } from '../../daemon/exit.js';
import { programVersion } from '../../daemon/version.js';
import { showVersion } from '../../model/version.js';
import type { Channel, StreamError } from '../../rpc/client/channel.js';
import { AdminServiceService as Admin, type SaveSnapshotResponse } from '../../rpc/gen/seqsvr/v1/admin.js';
import { type SnapshotCounts, SnapshotWriter } from '../../store/snapshot/file.js';
import { type SnapshotHeader, type SnapshotTitle, titleFromWire } from '../../store/snapshot/metadata.js';
import type { ConnectionArgs } from '../connection.js';
import { print } from '../output.js';
import { type MemberSession, withMembers } from '../session.js';
import type { Voices } from '../terminal.js';

/** Without a further byte for so long, in ms, another leader is looked for; and none when the time of the command is over. */
const STALL_MS = 10_000;

export interface SavedSnapshot extends SnapshotTitle {
  readonly file: string;
  readonly fileBytes: number;
}

/** `seqctl snapshot save FILE`: what the leader has, confirmed by a quorum, in one file that is whole or not there. */
export function snapshotSave(args: ConnectionArgs & { readonly file: string }, voices: Voices): Promise<number> {
  const file = placeFor(args.file);
  return withMembers(args, voices, async (session) => {
    const body = savedLines(await save(session, file));
    const table = `${body.file}: ${body.fileBytes} bytes, cluster ${body.clusterId} at index ${body.index}, sha256 ${body.sha256}\n`;
    print(voices.output, args.output, { kind: 'SnapshotSaved', body, table });
    return EXIT.ok;
  });
}

/** Tries again, with whoever leads then, for as long as the session has time. */
export function save(session: MemberSession, file: string): Promise<SavedSnapshot> {
  return session.finder.callLeader(async (channel) => {
    try {
      return await receive(channel, file, session);
    } catch (error) {
      // A copy that was not had changes nothing anywhere: whatever broke, nothing was done.
      throw SeqError.is(error) ? error.with({ definite: true }) : error;
    }
  });
}

/** The path where it goes. Throws RefusedError when something is there, INVALID_ARGUMENT when there is no such folder. */
function placeFor(given: string): string {
  const file = resolve(given);
  if (existsSync(file)) throw new RefusedError(`nothing was done: ${file} is there already; give another name, or remove it`);
  if (!statSync(dirname(file), { throwIfNoEntry: false })?.isDirectory())
    throw new SeqError('INVALID_ARGUMENT', `there is no folder ${dirname(file)}`);
  return file;
}

/** One stream into the file. What came of a stream that breaks is discarded: the next one may be of another index. */
async function receive(channel: Channel, file: string, session: MemberSession): Promise<SavedSnapshot> {
  const stream = channel.serverStream(Admin.saveSnapshot, { clusterId: '' });
  const patienceMs = (): number => Math.min(STALL_MS, session.finder.leftMs);
  const watch = new StallWatch(patienceMs, () => stream.destroy(new SeqError('UNAVAILABLE', `${channel.address} sends no more`)));
  let writer: SnapshotWriter | undefined;
  let title: SnapshotTitle | undefined;
  try {
    let receivedBytes = 0;
    // One chunk at a time: the next is read when this one is written.
    for await (const message of stream) {
      watch.restart();
      const { part } = message as SaveSnapshotResponse;
      if (part?.$case === 'title' && title === undefined) {
        title = titleFromWire(part.value);
        writer = await SnapshotWriter.begin(file, title, { writtenBy: programVersion(), random: systemRandom });
      } else if (part?.$case === 'data' && title !== undefined && writer !== undefined) {
        await writer.add(part.value);
        receivedBytes += part.value.length;
        session.progress(`${file}: ${Math.floor((receivedBytes * 10) / title.totalBytes) * 10}%`);
      } else throw new SeqError('PROTOCOL', `${channel.address} sent a snapshot in another order than title, then data`);
    }
    if (title === undefined || writer === undefined) throw new SeqError('PROTOCOL', `${channel.address} ended the snapshot before it began`);
    return { ...title, file, fileBytes: await writer.finish() };
  } catch (error) {
    stream.cancel();
    await writer?.discard();
    throw isStreamError(error) ? channel.errorOf(error) : error;
  } finally {
    watch.stop();
  }
}

function isStreamError(error: unknown): error is StreamError {
  return error instanceof Error && !(error instanceof SeqError) && 'metadata' in error && 'details' in error;
}

/** Calls `onStall` once when it was not restarted in time. */
class StallWatch {
  readonly #patienceMs: () => number;
  readonly #onStall: () => void;
  #cancel: () => void = () => undefined;

  constructor(patienceMs: () => number, onStall: () => void) {
    this.#patienceMs = patienceMs;
    this.#onStall = onStall;
    this.restart();
  }

  restart(): void {
    this.#cancel();
    this.#cancel = systemClock.after(this.#patienceMs(), this.#onStall);
  }

  stop(): void {
    this.#cancel();
  }
}

/** What a save is told as. */
export function savedLines({ file, fileBytes, clusterId, version, index, term, takenAtMs, sha256 }: SavedSnapshot) {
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

/** What a snapshot file is told as. */
export function snapshotLines(file: string, header: SnapshotHeader, { counts, nowMs }: { readonly counts: SnapshotCounts; readonly nowMs: number }) {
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

/** One line for each fact. */
export function snapshotTable({ growth, members, ...facts }: ReturnType<typeof snapshotLines>): string {
  const lines = Object.entries(facts).map(([name, value]) => `${name}: ${String(value)}`);
  const pace = growth === undefined ? 'not known' : `${growth.maxSeqPerSecond} a second at most, observed for ${formatAge(growth.observedMs)}`;
  return `${[...lines, `members: ${members.join(', ')}`, `growth of the busiest section: ${pace}`].join('\n')}\n`;
}
