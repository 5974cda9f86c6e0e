// Runs `next`, `write` and `followEarly` of ../library.ts on keys, with the Node client over gRPC.
import { createInterface } from 'node:readline';
import { messageOf, SeqError } from '../../../src/base/errors.ts';
import { SeqClient } from '../../../src/client/client.ts';

const { SEQSVR_URL: url = '', SEQSVR_NODES: nodes = new URL(url).host, SEQSVR_CLUSTER: cluster } = process.env;
const client = SeqClient.lazy({ endpoints: nodes.split(','), ...(cluster !== undefined && { cluster }) });
const replies = new Map<string, () => void>();

for await (const line of createInterface({ input: process.stdin })) {
  const [id = '', ...request] = line.split(' ');
  if (request[0] === 'reply') replies.get(id)?.();
  else void run(id, request);
}
await client.close();

async function run(id: string, [verb, key = '', cursor = '']: readonly string[]): Promise<void> {
  const say = (...words: readonly (string | bigint)[]): void => console.log([id, ...words].join(' '));
  const ask = (event: string, ...seqs: readonly bigint[]): Promise<void> =>
    new Promise((resolve) => {
      replies.set(id, resolve);
      say(event, ...seqs);
    });
  try {
    const counter = client.key(key);
    if (verb === 'next') return say('ok', await counter.next());
    if (verb === 'write') return say('ok', await counter.write((seq) => ask('store', seq)));
    for await (const { after, upTo, showUpTo } of counter.follow(cursor, { early: true }))
      await ask('read', after, upTo, showUpTo);
  } catch (error) {
    say('error', error instanceof SeqError ? error.code : 'untyped', messageOf(error));
  }
}
