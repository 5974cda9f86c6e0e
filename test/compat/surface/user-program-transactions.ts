// A program written for release 0.7.0, which uses transactions. It is never changed to suit a later release.
import { SeqClient as SameClient } from 'seqsvr';
import { type Begin, Expired, SeqClient, type Work } from 'seqsvr/client';
import { MemorySeqServer } from 'seqsvr/testing';

interface Session {
  flush(): void;
}

await using server = await MemorySeqServer.start();
await using client = await SeqClient.connect({ endpoints: [server.address] });
const inbox = client.key('inbox');
const show = async (what: string): Promise<void> => console.log(`${what}: stable ${await inbox.stable({ after: 0n })}`);
const send: Work<Session, bigint> = () => inbox.write(() => undefined);

const begin: Begin<Session> = async (run) => {
  try {
    await run({ flush: () => console.log('flush') });
  } catch (error) {
    await show('rollback');
    throw error;
  }
  await show('commit');
};

await show(`wrote ${await client.transaction(begin, send)}`);

const failing = client.transaction(begin, async (session) => {
  await client.transaction(begin, send, { independent: true });
  await send(session);
  throw new Error('duplicate key');
});
await show(await failing.then(String, String));

const slow = client.transaction(begin, async (session) => {
  const seq = await send(session);
  await inbox.stable({ after: seq - 1n, waitMs: 30_000 });
});
const expired: unknown = await slow.catch((error: unknown) => error);
if (!Expired.is(expired)) throw new Error('the transaction did not expire', { cause: expired });
console.log(expired.code, expired.definite, expired.retryable);
console.log(`same class: ${SameClient === SeqClient}`);
