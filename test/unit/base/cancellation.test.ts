import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';
import { expect } from 'chai';
import { Canceller, SharedAbort } from '../../../src/base/cancellation.ts';
import { nextTurn } from '../../harness/until.ts';

describe('Canceller', () => {
  it('calls each handler once in registration order, and keeps the first abort reason', () => {
    const canceller = new Canceller();
    const called: string[] = [];
    canceller.addEventListener('abort', () => called.push('one'));
    canceller.addEventListener('abort', () => called.push('two'));
    canceller.abort('first');
    canceller.abort('second');
    expect(called).to.deep.equal(['one', 'two']);
    expect(canceller).to.include({ aborted: true, reason: 'first', listenerCount: 0 });
  });

  it('does not call a handler that an earlier handler removed', () => {
    const canceller = new Canceller();
    const never = (): void => expect.fail('it was taken away');
    canceller.addEventListener('abort', () => canceller.removeEventListener('abort', never));
    canceller.addEventListener('abort', never);
    canceller.abort('over');
  });

  it('sets aborted before its handlers run, and skips handlers added during the abort', () => {
    const canceller = new Canceller();
    let seen = false;
    canceller.addEventListener('abort', () => {
      seen = canceller.aborted;
      canceller.addEventListener('abort', () => expect.fail('too late'));
    });
    canceller.abort('over');
    expect(seen).to.equal(true);
  });
});

describe('SharedAbort', () => {
  it('does not keep unfinished work alive once its signal is unreachable', async () => {
    const work = abandonedWork();
    await nextTurn();
    setFlagsFromString('--expose-gc');
    const collect = runInNewContext('gc') as () => void;
    setFlagsFromString('--no-expose-gc');
    collect();
    expect(work.deref()).to.equal(undefined);
  });

  function abandonedWork() {
    const work = { isDone: false, abort: () => undefined };
    SharedAbort.join(new Canceller(), work);
    return new WeakRef(work);
  }
});
