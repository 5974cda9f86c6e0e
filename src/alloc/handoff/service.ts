import { type EventEmitter, once } from 'node:events';
import { SeqError } from '../../base/errors.ts';
import { parseAllocId, toSectionId } from '../../model/ids.ts';
import type { ChannelPool } from '../../rpc/client/channel-pool.ts';
import { digestFromWire, digestToWire, epochFromWire, seqFromWire } from '../../rpc/codec/model.ts';
import { HandoffServiceService, type PullRequest, type PullResponse } from '../../rpc/gen/seqsvr/v1/handoff.ts';
import type { Handlers, Service } from '../../rpc/server/service.ts';
import { holdsFromWire, holdsToWire } from './holds.ts';
import type { PullCounters } from './receiver.ts';
import type { CounterChunk, HandoffSender, Pull, Sink } from './sender.ts';

/** Limits on the sections and page hashes of one pull. A larger request is rejected. */
const SECTIONS_MAX = 10_000;
const HASHES_MAX = 100_000;

/** The gRPC service through which an owner sends counters. */
export function handoffService(sender: () => HandoffSender, handlers: Handlers): Service {
  return {
    definition: HandoffServiceService,
    implementation: {
      pull: handlers.serverStream<PullRequest, PullResponse>((request, stream) => {
        const pull = pullFromWire(request);
        // A successor may disconnect at any time. Without a listener, that error would crash the process.
        stream.on('error', () => undefined);
        const sink: Sink = {
          isCancelled: () => stream.cancelled || stream.destroyed,
          write: async (chunk) => {
            if (stream.cancelled || stream.destroyed) return;
            if (!stream.write(chunkToWire(chunk))) await untilWritable(stream);
          },
        };
        sender()
          .pull(pull, sink)
          .then(
            () => stream.end(),
            (error: unknown) => handlers.refuse(stream, error),
          );
      }),
    },
  };
}

/** Resolves when the stream drains or closes. Removes its listeners, because one pull may wait here many times. */
async function untilWritable(stream: EventEmitter): Promise<void> {
  const waits = new AbortController();
  const { signal } = waits;
  try {
    await Promise.race([
      once(stream, 'drain', { signal }),
      once(stream, 'close', { signal }),
      once(stream, 'cancelled', { signal }),
    ]);
  } finally {
    waits.abort();
  }
}

/** The gRPC client through which the successor `caller` pulls counters. */
export function pullOver(
  pool: ChannelPool,
  caller: { readonly allocId: string; readonly incarnation: string },
): PullCounters {
  return (address, wanted, handlers, signal) =>
    new Promise((resolve, reject) => {
      const sections = wanted.map(({ section, epoch, has }) => ({
        section,
        epoch: BigInt(epoch),
        pages: [...has].map(([page, hash]) => ({ page, hash: Buffer.from(hash) })),
      }));
      const channel = pool.to(address);
      const stream = channel.serverStream(HandoffServiceService.pull, { ...caller, sections });
      const abort = (): void => stream.cancel();
      const end = (error: SeqError | undefined): void => {
        signal.removeEventListener('abort', abort);
        if (error === undefined) resolve();
        else reject(error);
      };
      signal.addEventListener('abort', abort, { once: true });
      stream.on('data', (response: PullResponse) => {
        try {
          handlers.onPages(
            response.pages.map(({ section, page, counters, isSparse }) => ({
              section: toSectionId(section),
              page,
              bytes: counters,
              isSparse,
            })),
          );
          handlers.onSealed(
            response.sealed.map((seal) => ({
              section: toSectionId(seal.section),
              epoch: epochFromWire(seal.epoch),
              defaultSeq: seqFromWire(seal.defaultSeq),
              trueMax: seqFromWire(seal.trueMax),
              digest: digestFromWire(seal.digest),
              holds: seal.holds && holdsFromWire(seal.holds),
            })),
          );
        } catch (error) {
          stream.cancel();
          end(
            error instanceof SeqError
              ? error
              : new SeqError('PROTOCOL', `received undecodable counters: ${String(error)}`, { cause: error }),
          );
        }
      });
      stream.on('error', (error) => end(channel.errorOf(error as Parameters<typeof channel.errorOf>[0])));
      stream.on('end', () => end(undefined));
    });
}

function pullFromWire({ allocId, sections }: PullRequest): Pull {
  const hashCount = sections.reduce((sum, { pages }) => sum + pages.length, 0);
  if (sections.length > SECTIONS_MAX || hashCount > HASHES_MAX)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `a pull must name at most ${SECTIONS_MAX} sections and ${HASHES_MAX} pages, ` +
        `got ${sections.length} and ${hashCount}`,
    );
  return {
    allocId: parseAllocId(allocId),
    sections: sections.map(({ section, epoch, pages }) => ({
      section: toSectionId(section),
      epoch: epochFromWire(epoch),
      has: new Map(pages.map(({ page, hash }) => [page, hash])),
    })),
  };
}

function chunkToWire({ pages, sealed, refused }: CounterChunk): PullResponse {
  return {
    pages: pages.map(({ section, page, bytes, isSparse }) => ({
      section,
      page,
      isSparse: isSparse || undefined,
      // Copying is cheaper than reading `bytes.buffer`, which moves a small array off the heap.
      counters: Buffer.from(bytes),
    })),
    sealed: sealed.map(({ section, epoch, defaultSeq, trueMax, digest, holds }) => ({
      section,
      epoch: BigInt(epoch),
      defaultSeq,
      trueMax,
      digest: digestToWire(digest),
      holds: holds && holdsToWire(holds),
    })),
    refused: [...refused],
  };
}
