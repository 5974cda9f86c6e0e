import { expect } from 'chai';
import { observeAll, observeTypes } from '../../../src/base/observer.ts';

type Event = { readonly type: 'raised'; readonly to: number } | { readonly type: 'lost' };

describe('observers', () => {
  it('calls all observers in order in observeAll()', () => {
    const heard: string[] = [];
    observeAll<Event>(
      ({ type }) => heard.push(`one ${type}`),
      ({ type }) => heard.push(`two ${type}`),
    )({ type: 'lost' });
    expect(heard).to.deep.equal(['one lost', 'two lost']);
  });

  it('dispatches by event type in observeTypes(), and ignores types without a handler', () => {
    const heard: number[] = [];
    const observe = observeTypes<Event>({ raised: ({ to }) => heard.push(to) });
    observe({ type: 'raised', to: 7 });
    observe({ type: 'lost' });
    expect(heard).to.deep.equal([7]);
  });
});
