// Runs the crowds of ../burst.ts with the Node client.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { SeqClient } from '../../../src/client/client.ts';

const { ADDRESS: address = '', TLS_FOLDER: folder = '' } = process.env;
const read = (name: string): string => readFileSync(join(folder, name), 'utf8');
const client = SeqClient.lazy({
  endpoints: [address],
  // The default attempts last about 7 s, whatever the timeout. A slow machine needs longer to restart a node.
  retry: { maxAttempts: 1_000 },
  ...(folder !== '' && { tls: { ca: read('ca.crt'), cert: read('client.crt'), key: read('client.key') } }),
});

for await (const line of createInterface({ input: process.stdin })) {
  const [verb, prefix, callerCount, callCount, timeout] = line.split(' ');
  const timeoutMs = Number(timeout);
  const callers = Array.from({ length: Number(callerCount) }, async (_, at) => {
    const counter = client.key(`${prefix}${at}`);
    for (let count = 0; count < Number(callCount); count++) {
      if (verb === 'next') await counter.next({ timeoutMs });
      else await counter.stable({ after: 0, waitMs: timeoutMs, timeoutMs });
    }
  });
  const failures = (await Promise.allSettled(callers)).filter((it) => it.status === 'rejected');
  for (const { reason } of failures) console.error(String(reason));
  console.log(String(failures.length));
}
await client.close();
