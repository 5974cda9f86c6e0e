// A web project's test, which node.suite.ts runs under jsdom. `client.mjs` exports the built client.
import { transferableAbortController } from 'node:util';
import { MemorySeqServer, SeqClient } from './client.mjs';

const { test, expect } = globalThis;

test("writes and syncs with jsdom's signals and with Node's", async () => {
  const server = await MemorySeqServer.start();
  const client = await SeqClient.connect({ endpoints: [server.address] });
  const rows = [];
  const feed = client.feed({ read: (_id, after) => rows.filter(({ seq }) => seq > after) });
  for (const controller of [new AbortController(), transferableAbortController()]) {
    const { signal } = controller;
    const write = () => client.key('é').write((seq) => void rows.push({ seq }), { signal });
    const cursor = String(await client.transaction((run) => run(), write));
    const { value: page } = await feed.follow('é', 0, { signal }).next();
    expect(page.cursor).toBe(cursor);
    const waiting = feed.sync('é', page.resume, { waitMs: 60_000, signal });
    controller.abort();
    await expect(waiting).rejects.toMatchObject({ code: 'ABORTED' });
  }
  await client.close();
  await server.close();
}, 30_000);
