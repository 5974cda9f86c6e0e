import { ok } from 'node:assert';
import { setMaxListeners } from 'node:events';
import { type Feed, resumeAt, SeqClient } from '../../../src/client/client.ts';
import type { Feature } from './loads.ts';
import { type Call, type Prepare, sliceAt, type Workload } from './workload.ts';

const nothing = (): void => undefined;

/** The features through the Node client. */
export function clientCalls(address: string): Prepare {
  const client = SeqClient.lazy({ endpoints: [address] });
  return async (workload) => {
    const { feature, size, keys } = workload;
    const counters = (at: number, count = size) => sliceAt(keys, at, count).map((key) => client.key(key));
    /** The table. Each key has the rows of its last write. */
    const lasts = new Map<string, bigint>();
    const store = (ids: readonly string[]) => (seqs: readonly bigint[]) => {
      for (const [at, id] of ids.entries()) lasts.set(id, seqs[at]!);
    };
    const length = feature === 'sync' ? size : 1;
    const read = (id: string, after: bigint) => {
      const seq = lasts.get(id) ?? 0n;
      return seq > after ? Array.from({ length }, () => ({ seq })) : [];
    };
    const feed = client.feed({ read, shared: feature === 'follow' });
    if (feature.startsWith('sync')) await client.writeMany(counters(0, keys.length), store(keys));
    const cursors = keys.map((key) => [key, resumeAt(lasts.get(key))] as const);
    const calls: Readonly<Record<Feature, () => Call>> = {
      next: () => (at) => client.key(keys[at]!).next(),
      nextRange: () => (at) => client.key(keys[at]!).nextRange(size),
      nextMany: () => async (at) =>
        ok((await client.nextManyKeys(sliceAt(keys, at, size))).every((seq) => typeof seq === 'bigint')),
      write: () => (at) => client.key(keys[at]!).write(nothing),
      writeMany: () => (at) => client.writeMany(counters(at), nothing),
      transaction: () => (at) =>
        client.transaction(
          (run) => run(undefined),
          async () => {
            for (const counter of counters(at)) await counter.write(nothing);
          },
        ),
      sync: () => async (at) => ok((await feed.sync(keys[at]!, size > 0 ? '0' : cursors[at]![1])).rows.length === size),
      syncMany: () => async (at) => ok((await feed.syncMany(sliceAt(cursors, at, size))).errors.length === 0),
      follow: () => followCall(feed, workload, (id) => client.key(id).write((seq) => void lasts.set(id, seq))),
    };
    return calls[feature]();
  };
}

/** Each caller has a channel with its own devices. */
function followCall(
  feed: Feed<{ seq: bigint }>,
  { size, callerCount, keys, signal }: Workload,
  send: (id: string) => Promise<unknown>,
): Call {
  setMaxListeners(0, signal);
  const channels = keys.slice(0, callerCount).map((id) => ({ id, leftCount: 0, onDelivered: nothing }));
  const follow = async (channel: (typeof channels)[number]): Promise<void> => {
    let last = 0n;
    for await (const { rows } of feed.follow(channel.id, '0', { signal })) {
      const seq = rows[0]?.seq ?? last;
      if (seq > last && --channel.leftCount === 0) channel.onDelivered();
      last = seq;
    }
  };
  for (const channel of channels)
    for (let count = 0; count < size; count++) follow(channel).catch((error: Error) => ok(signal.aborted, error));
  return (_at, caller) => {
    const channel = channels[caller]!;
    channel.leftCount = size;
    return Promise.all([new Promise<void>((resolve) => (channel.onDelivered = resolve)), send(channel.id)]);
  };
}
