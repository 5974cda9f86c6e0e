import { setImmediate as settle } from 'node:timers/promises';
import { expect } from 'chai';
import { LocalStream, UNDELIVERED_MAX } from '../../../src/rpc/local-stream.ts';

describe('LocalStream', () => {
  function open() {
    const caller = new LocalStream<number, number>();
    const [atCaller, atServer] = [caller, caller.peer].map((end) => {
      const events: unknown[] = [];
      for (const event of ['data', 'drain', 'cancelled', 'error'])
        end.on(event, (value) => events.push(value ?? event));
      return events;
    });
    return { caller, server: caller.peer, atCaller, atServer };
  }

  it('delivers messages in order in both directions, after write() has returned', async () => {
    const { caller, server, atCaller, atServer } = open();
    expect([caller.write(1), server.write(2), caller.write(3)]).to.deep.equal([true, true, true]);
    expect([atCaller, atServer]).to.deep.equal([[], []]);
    await settle();
    expect([atCaller, atServer]).to.deep.equal([[2], [1, 3]]);
  });

  it('returns false from write() when the queue is full, and emits drain once the paused end has read it', async () => {
    const { caller, server, atCaller, atServer } = open();
    const messages = Array.from({ length: UNDELIVERED_MAX }, (_, at) => at);
    server.once('data', () => server.pause());
    expect(messages.map((message) => caller.write(message)).indexOf(false)).to.equal(UNDELIVERED_MAX - 1);
    await settle();
    expect([atCaller, atServer]).to.deep.equal([[], [0]]);
    server.resume();
    await settle();
    expect([atCaller, atServer]).to.deep.equal([['drain'], messages]);
    expect(caller.write(0)).to.equal(true);
  });

  it('emits cancelled at the server once, and delivers nothing after cancel()', async () => {
    const { caller, server, atCaller, atServer } = open();
    server.write(1);
    caller.cancel();
    caller.cancel();
    caller.write(2);
    await settle();
    expect([atCaller, atServer]).to.deep.equal([[], ['cancelled']]);
  });

  it("passes the server's error to the caller, and closes", async () => {
    const { caller, server, atCaller } = open();
    server.emit('error', 'refused');
    await settle();
    expect(atCaller).to.deep.equal(['refused']);
    expect(caller.write(1)).to.equal(false);
  });
});
