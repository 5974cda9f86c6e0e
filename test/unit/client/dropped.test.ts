import { expect } from 'chai';
import { MemorySeqServer } from '../../../src/client/testing.ts';
import { run } from '../../harness/processes/run.ts';

/** Prints the storages and the sockets that are left of 50 dropped clients, with a minute shortened to 60 ms. */
const APPLICATION = `
  import { AsyncLocalStorage } from 'node:async_hooks';
  import { subscribe } from 'node:diagnostics_channel';
  import { setTimeout as sleep } from 'node:timers/promises';
  import { SeqClient } from './src/client/client.ts';
  import { backgroundClock } from './src/base/clock.ts';

  const { after } = backgroundClock;
  backgroundClock.after = (ms, fire) => after(ms / 1000, fire);
  const [storages, sockets, { run }] = [new Set(), new Set(), AsyncLocalStorage.prototype];
  AsyncLocalStorage.prototype.run = function (...args) { return storages.add(this), run.apply(this, args); };
  subscribe('net.client.socket', ({ socket }) => sockets.add(socket.on('close', () => sockets.delete(socket))));
  const open = () => SeqClient.lazy({ endpoints: [process.argv[1]] });
  const use = (client) => client.transaction((run) => run(), () => client.key('a').write(() => {}));

  const counter = open().key('b');
  const following = open().key('b').follow(await counter.write(() => {})).next();
  for (let count = 0; count < 50; count++) await use(open());
  for (let count = 0; count < 2000 && sockets.size > 1; count++) await sleep(10);
  console.log(storages.size, sockets.size, await counter.write(() => {}), (await following).value.upTo);
  process.exit();`;

describe('clients that are dropped without close()', () => {
  it('leave no storage and no socket, unless they have a reader, and can connect again', async () => {
    await using server = await MemorySeqServer.start();
    const printed = await run([
      process.execPath,

      '--input-type=module',
      '-e',
      APPLICATION,
      server.address,
    ]);
    expect(printed.trim()).to.equal('2 1 2n 2n');
  });
});
