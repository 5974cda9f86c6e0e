// `npm run bench:path`: the source files that a warm `next(uid)` executes, client and AllocSvr together, by V8's precise coverage.
import { Session } from 'node:inspector/promises';

const CALLS = 1_000;
/** A function belongs to the path if it runs this often. Timers, such as the renewal of the lease, run a few times meanwhile. */
const EXECUTIONS_MIN = CALLS / 2;

const session = new Session();
session.connect();
await session.post('Profiler.enable');
await session.post('Profiler.startPreciseCoverage', { callCount: true, detailed: false });

// V8 counts exactly only in code that it compiles after the coverage has started.
const { AllocServer } = await import('../../src/alloc/server.js');
const { systemClock: clock } = await import('../../src/base/clock.js');
const { systemRandom: random } = await import('../../src/base/random.js');
const { SeqClient } = await import('../../src/client/client.js');
const { FakeStore } = await import('../unit/alloc/fake-store.js');
const { serveStore } = await import('../unit/alloc/store-over-wire.js');

const store = new FakeStore();
const storeServer = await serveStore({ store, clock });
const alloc = await AllocServer.start({
  id: 'a',
  listen: '127.0.0.1:0',
  zone: '',
  stores: [storeServer.address],
  renewEveryMs: 300,
  clock,
  random,
  observe: () => undefined,
  onFatal: (error) => {
    throw error;
  },
});
store.addresses.set('a', alloc.address);
store.raiseBy = 10_000n;
store.assign('a', 0, 1);
const client = await SeqClient.connect({ endpoints: [alloc.address] });

async function coverageOfCalls() {
  for (let call = 0; call < CALLS; call++) await client.next(1n);
  return (await session.post('Profiler.takePreciseCoverage')).result;
}

await coverageOfCalls();
const executed = (await coverageOfCalls())
  .filter(({ url }) => url.includes('/dist/src/') && !url.includes('/rpc/gen/'))
  .map(({ url, functions }) => ({
    file: url.replace(/.*\/dist\/src\/(.*)\.js$/, '$1.ts'),
    names: functions.filter(({ ranges }) => (ranges[0]?.count ?? 0) >= EXECUTIONS_MIN).map(({ functionName }) => functionName || '(callback)'),
  }))
  .sort((one, other) => one.file.localeCompare(other.file));
await client.close();
alloc.cut();
storeServer.cut();

const crossed = executed.filter(({ names }) => names.length > 0);
for (const { file, names } of crossed) console.log(`${file.padEnd(40)} ${names.join(' ')}`);
console.log(`next(uid) crosses ${crossed.length} files and ${crossed.flatMap(({ names }) => names).length} functions`);
console.log(`${executed.length - crossed.length} more files ran now and then: renewals, raises and the stand-in for the store`);
