import { dirname } from 'node:path';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { RawSeqClient } from './seq-client.mjs';

const { values } = parseArgs({
  options: {
    endpoints: { type: 'string', default: '127.0.0.1:7070' },
    protos: { type: 'string' },
    uid: { type: 'string', default: '42' },
    key: { type: 'string' },
    seconds: { type: 'string', default: '0' },
  },
});
// The npm package contains the .proto files. In another language, copy them into your project.
const packagedProtoDir = () =>
  dirname(dirname(dirname(fileURLToPath(import.meta.resolve('seqsvr/proto/seqsvr/v1/seq.proto')))));
const client = new RawSeqClient({ protoDir: values.protos ?? packagedProtoDir(), seeds: values.endpoints.split(',') });

const uid = BigInt(values.uid);
let highest = 0n;
let count = 0;
/** Takes one number and checks that it is above all earlier ones. */
async function take() {
  const { first } = await client.next(uid, { floor: highest });
  if (first <= highest) throw new Error(`${first} came after ${highest}`);
  highest = first;
  count++;
}

await take();
console.log(`next(${uid}): ${highest}`);
const { first, last } = await client.next(uid, { count: 100 });
highest = last;
console.log(`next(${uid}), 100 at once: ${first} to ${last}`);
const { seq, exact } = await client.current(uid);
console.log(`current(${uid}): ${seq}${exact ? '' : ' at most'}`);
const many = await client.nextMany([uid, 7n, 4_000_000_000n, uid]);
console.log(
  `nextMany: ${many.map((result) => (typeof result === 'bigint' ? `${result}` : result.message)).join(', ')}`,
);
highest = many[3];

if (values.key !== undefined) {
  const inbox = { key: values.key };
  const written = await client.write(inbox, (number) => console.log(`write(${inbox.key}): stored under ${number}`));
  for await (const stable of client.watch(inbox)) {
    console.log(`watch(${inbox.key}): readers may read up to ${stable}`);
    if (stable >= written) break;
  }
}

const endMs = Date.now() + Number(values.seconds) * 1000;
while (Date.now() < endMs) await take();
const { tablesReceived, redirectsFollowed, retries } = client.counts;
console.log(
  `${count} single calls, all in order; tables received ${tablesReceived}, ` +
    `redirects followed ${redirectsFollowed}, retries ${retries}`,
);
client.close();
