// A program written for release 0.4.0, whose store callbacks commit their record and return something unrelated. It is
// never changed to suit a later release.
import { SeqClient as SameClient } from 'seqsvr';
import { SeqClient } from 'seqsvr/client';
import { MemorySeqServer } from 'seqsvr/testing';

await using server = await MemorySeqServer.start();
await using client = await SeqClient.connect({ endpoints: [server.address] });
const inbox = client.key('inbox');
const rows = new Map<string, bigint>();

for (const [what, result] of Object.entries({
  'an undo function': () => rows.clear(),
  'undo functions': [() => rows.clear()],
  'a cursor': { next: () => ({ done: true }), return: () => ({ done: true }) },
  'a running observable': { subscribe: () => undefined, pipe: () => undefined },
})) {
  const written = await inbox.write(async (seq) => {
    rows.set(what, seq);
    void result;
  });
  console.log(`${what}: wrote ${written}, stored ${rows.get(what)}, stable ${await inbox.stable({ after: 0n })}`);
}
console.log(`same class: ${SameClient === SeqClient}`);
