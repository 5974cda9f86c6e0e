import { expect } from 'chai';
import { Emitter } from '../../../src/client/events.ts';

describe('client/events', () => {
  it('calls the handlers of an event asynchronously, until they unsubscribe', async () => {
    const emitter = new Emitter<{ one: number; two: string }>();
    const heard: unknown[] = [];
    const stop = emitter.on('one', (event) => heard.push(event));
    emitter.on('two', (event) => heard.push(event));
    emitter.emit('one', 1);
    expect(heard).to.deep.equal([]);
    await Promise.resolve();
    stop();
    emitter.emit('one', 2);
    emitter.emit('two', 'b');
    await Promise.resolve();
    expect(heard).to.deep.equal([1, 'b']);
  });

  it('keeps the second subscription of a handler when the first is removed', async () => {
    const emitter = new Emitter<{ one: number }>();
    let count = 0;
    const handle = (): void => void count++;
    const stop = emitter.on('one', handle);
    emitter.on('one', handle);
    stop();
    emitter.emit('one', 1);
    await Promise.resolve();
    expect(count).to.equal(1);
  });
});
