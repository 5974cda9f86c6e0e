// A program written for release 0.3.0, which uses what that release added: writes of many counters, rollbacks, early
// ranges and batches. It is never changed to suit a later release. If it does not compile or prints something else,
// that release breaks its users' programs.
import { SeqClient as SameClient } from 'seqsvr';
import {
  type AdvanceOptions,
  type EarlyRange,
  type Reservations,
  RolledBack,
  SeqClient,
  SeqError,
  type StabilityOptions,
  type StabilityQuery,
  type StoreRecords,
  type Watch,
} from 'seqsvr/client';
import { MemorySeqServer } from 'seqsvr/testing';

function say(what: string, value: unknown): void {
  console.log(
    `${what}: ${JSON.stringify(value, (_key, part: unknown) => (typeof part === 'bigint' ? `${part}n` : part))}`,
  );
}

function outcomeOf(call: () => Promise<unknown>): Promise<unknown> {
  return call().catch((error: unknown) => (SeqError.is(error) ? error.code : String(error)));
}

async function writeMany(client: SeqClient, server: MemorySeqServer): Promise<void> {
  const counters = [client.key('ada'), client.uid(1n), client.key('ada')];
  const stored: bigint[][] = [];
  const store: StoreRecords = (seqs, signal) => (signal.aborted ? undefined : stored.push(seqs));
  say('written', [await client.writeMany(counters, store, { timeoutMs: 4_000 }), stored]);
  const rounds: bigint[][] = [];
  await client.writeMany(
    counters,
    (seqs) => {
      if (rounds.push(seqs) === 1) server.skipWriteTimeout();
    },
    { repeatable: true },
  );
  say('late', rounds);
  say('no counters', await outcomeOf(() => client.writeMany([], store)));
}

async function rollBack(client: SeqClient): Promise<void> {
  const counter = client.key('rolled back');
  const rolledBack = new RolledBack(new Error('a constraint failed'));
  say('error', [rolledBack.name, RolledBack.is(rolledBack), RolledBack.is(rolledBack.cause)]);
  say('one', await outcomeOf(() => counter.write(() => Promise.reject(rolledBack))));
  say('many', await outcomeOf(() => client.writeMany([counter], () => Promise.reject(rolledBack))));
  say('freed', await counter.stable({ after: 0n }));
}

async function reserveMany(client: SeqClient): Promise<void> {
  const [first, second] = [client.key('first'), client.uid(2n)];
  const { id, seqs, lastsMs }: Reservations = await client.reserveMany([first, second]);
  say('reserved', [seqs, lastsMs > 0]);
  const queries: StabilityQuery[] = [{ counter: first }, { counter: second, after: 0 }, { counter: first, after: '9' }];
  const ask = async (): Promise<unknown> =>
    (await client.stabilityMany(queries, { waitMs: 0 })).map((answer) =>
      SeqError.is(answer) ? answer.code : [answer.stable, answer.latest],
    );
  say('open', await ask());
  const before = await first.stability();
  say('ended', [await first.settle(id, { seq: seqs[0] }), await second.settle(id, { seq: seqs[1], cancel: true })]);
  const options: StabilityOptions = { token: before.token, waitMs: 0 };
  say('token', [typeof before.token, (await first.stability(options)).token === before.token]);
  say('settled', await ask());
}

async function showEarly(client: SeqClient): Promise<void> {
  const counter = client.key('early');
  const open = await counter.reserve();
  await counter.write(() => undefined);
  for await (const range of counter.follow(0n, { early: true })) {
    const { after, upTo, showUpTo }: EarlyRange = range;
    say('followed early', { after, upTo, showUpTo });
    break;
  }
  const watch: Watch<EarlyRange> = client.watch([{ counter, after: 0n }], { early: true });
  for await (const batch of watch.batches(10)) {
    say(
      'batch',
      batch.map((range) => [range.counter.key, range.after, range.upTo, range.showUpTo]),
    );
    break;
  }
  await counter.settle(open.id, { seq: open.seq });
}

async function readAhead(client: SeqClient): Promise<void> {
  const counter = client.uid(3n);
  const options: AdvanceOptions = { requestedBy: 'a migration' };
  say('advanced', [await client.advance(3n, 5n, options), await counter.advance(6n, options)]);
  say('too far', await outcomeOf(() => counter.advance(2n ** 41n)));
  say('cursor ahead', await outcomeOf(() => counter.stable({ after: 100n })));
  const event = new Promise((resolve) => {
    client.on('cursorAhead', ({ counter: { uid }, after, latest }) => resolve({ uid, after, latest }));
  });
  const called = new Promise((resolve) => {
    const watch = client.watch([{ counter, after: 100n }], {
      onCursorAhead: (error, { uid }) => resolve([error.code, uid, watch.size]),
    });
  });
  say('watch ahead', [await event, await called]);
}

async function main(): Promise<void> {
  await using server = await MemorySeqServer.start();
  await using client = await SeqClient.connect({ endpoints: [server.address] });
  await writeMany(client, server);
  await rollBack(client);
  await reserveMany(client);
  await showEarly(client);
  await readAhead(client);
  say('same class', SameClient === SeqClient);
}

await main();
