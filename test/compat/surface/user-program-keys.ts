// A program written for release 0.2.0, which uses what that release added: keys, writers and readers. It is never
// changed to suit a later release. If it does not compile or prints something else, that release breaks its users'
// programs.
import { SeqClient as SameClient } from 'seqsvr';
import {
  type Counter,
  type FollowOptions,
  type Reservation,
  type ReserveOptions,
  SeqClient,
  SeqError,
  type SeqLike,
  type SettleOptions,
  type SettleOutcome,
  type Stability,
  type StableOptions,
  type StableRange,
  type StoreRecord,
  type Watch,
  type WatchOptions,
} from 'seqsvr/client';
import { MemorySeqServer } from 'seqsvr/testing';

function say(what: string, value: unknown): void {
  console.log(
    `${what}: ${JSON.stringify(value, (_key, part: unknown) => (typeof part === 'bigint' ? `${part}n` : part))}`,
  );
}

function outcomeOf(call: () => Promise<unknown>): Promise<unknown> {
  return Promise.resolve()
    .then(call)
    .catch((error: unknown) => (SeqError.is(error) ? error.code : String(error)));
}

async function count(counter: Counter): Promise<void> {
  const first: bigint = await counter.next();
  const range = await counter.nextRange(5, { floor: first, timeoutMs: 4_000 });
  const advanced: bigint = await counter.advance(100n);
  const { seq, exact } = await counter.current();
  say('counter', {
    uid: counter.uid,
    key: counter.key,
    first,
    from: range.first,
    to: range.last,
    advanced,
    seq,
    exact,
  });
}

async function writeAndFollow(counter: Counter): Promise<void> {
  const stored: bigint[] = [];
  const store: StoreRecord = (seq, signal) => (signal.aborted ? undefined : stored.push(seq));
  say('written', [await counter.write(store), await counter.write(store, { timeoutMs: 4_000 }), stored]);
  const options: FollowOptions = { signal: new AbortController().signal };
  for await (const range of counter.follow('0', options)) {
    const { after, upTo }: StableRange = range;
    say('followed', { after, upTo });
    break;
  }
  say('failed write', await outcomeOf(() => counter.write(() => Promise.reject(new Error('the database is down')))));
}

async function reserveAndSettle(counter: Counter, server: MemorySeqServer): Promise<void> {
  const reserving: ReserveOptions = { id: '0123456789abcdef'.repeat(2) };
  const open: Reservation = await counter.reserve(reserving);
  const after: SeqLike = 0;
  const query: StableOptions = { after, waitMs: 0 };
  const { stable, latest }: Stability = await counter.stability(query);
  say('open', {
    seq: open.seq,
    id: open.id,
    lasts: open.lastsMs > 0,
    repeated: (await counter.reserve(reserving)).seq,
    stable,
    latest,
  });
  const settling: SettleOptions = { seq: open.seq };
  const outcome: SettleOutcome = await counter.settle(open.id, settling);
  say('settled', [outcome, await counter.stable(query)]);
  const late = await counter.reserve();
  server.skipWriteTimeout();
  say('late', [await counter.stable(query), await counter.settle(late.id, { seq: late.seq })]);
}

async function watchOne(client: SeqClient): Promise<void> {
  const counter = client.key('watched');
  const options: WatchOptions = { onError: (error, of) => say('watch error', [error.code, of.key]) };
  const watch: Watch = client.watch([{ counter, after: 0n }], options);
  const idle = client.uid(9n);
  watch.add(idle, 0n);
  say('watching', [watch.size, watch.delete(idle), watch.size]);
  await counter.write(() => undefined);
  for await (const { counter: changed, after, upTo } of watch) {
    say('watched', { isSame: changed === counter, after, upTo });
    break;
  }
  watch.close();
}

async function main(): Promise<void> {
  await using server = await MemorySeqServer.start({ hasKeys: true, writeTimeoutMs: 20_000 });
  await using client = await SeqClient.connect({
    endpoints: [server.address],
    onWarning: (message: string) => say('warning', message),
  });
  for (const counter of [client.uid('42'), client.key('42')]) await count(counter);
  say('many', [await client.nextManyKeys(['a', 'b', 'a']), server.lastSeqOfKey('a')]);
  for (const key of ['', '\ud800', 'k'.repeat(513)]) say('bad key', await outcomeOf(() => client.key(key).next()));
  for (const counter of [client.uid(1n), client.key('inbox')]) await writeAndFollow(counter);
  for (const counter of [client.uid(2n), client.key('outbox')]) await reserveAndSettle(counter, server);
  await watchOne(client);
  say('under way', typeof client.underWay);
  await using keyless = await MemorySeqServer.start({ hasKeys: false });
  await using other = await SeqClient.connect({ endpoints: [keyless.address] });
  say('no keys', await outcomeOf(() => other.key('a').next()));
  say('same class', SameClient === SeqClient);
}

await main();
