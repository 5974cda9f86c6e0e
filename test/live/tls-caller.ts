// This application runs in its own process, so that a test can fake its date. It prints a line for each call. On
// SIGHUP, it rereads its certificate files and reconnects. Arguments: FOLDER ENDPOINTS.
import { readFileSync } from 'node:fs';
import { join } from 'node:path';
import { SeqClient } from '../../src/client/client.ts';
import { pause } from '../harness/until.ts';

const [folder = '', endpoints = ''] = process.argv.slice(2);
const read = (name: string): string => readFileSync(join(folder, name), 'utf8');

for (;;) {
  const tls = { ca: read('ca.crt'), cert: read('orders.crt'), key: read('orders.key') };
  const client = SeqClient.lazy({ endpoints: endpoints.split(','), tls });
  const restart = new AbortController();
  process.once('SIGHUP', () => restart.abort());
  while (!restart.signal.aborted) {
    console.log(
      await client
        .key('orders')
        .next()
        .then(String, (error: unknown) => `failed: ${String(error)}`),
    );
    await pause(20);
  }
  await client.close();
}
