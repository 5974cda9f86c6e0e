// Uses the Node client as an application does, under any runtime, and prints what happened. It must exit by itself.
import { SeqClient, type SeqError } from '../../../src/client/client.ts';

const [endpoint = '', key = '', timeoutMs] = process.argv.slice(2);
const options = { endpoints: [endpoint], timeoutMs: Number(timeoutMs), onWarning: () => undefined };
const client = SeqClient.lazy(options);
const inbox = client.key(key);

const outcomes = await Promise.allSettled([
  inbox
    .write(() => undefined)
    .then(async (seq) => {
      for await (const { upTo } of inbox.follow(0n)) if (upTo >= seq) break;
    }),
  inbox.stable({ after: 0n }),
  client.next(1n),
  client.advance(2n, 5n),
  SeqClient.connect(options).then((other) => other.close()),
]);
await client.close();
const codeOf = (error: SeqError): string => error.code ?? String(error);
console.log(JSON.stringify(outcomes.map((it) => (it.status === 'fulfilled' ? 'OK' : codeOf(it.reason)))));
