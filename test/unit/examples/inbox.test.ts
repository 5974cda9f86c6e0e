import { expect } from 'chai';
import { Device, findProblems } from '../../../examples/inbox-sync/device.js';
import type { Message } from '../../../examples/inbox-sync/store.js';

const message = (id: string, seq: bigint): Message => ({ id, seq, text: id });

describe('a device of examples/inbox-sync', () => {
  const [a, b] = [message('a', 1n), message('b', 2n)];
  const holding = (...messages: Message[]): Device => {
    const device = new Device('phone');
    device.receive({ messages, cursor: 9n });
    return device;
  };

  it('saves the cursor of the page, not its highest number', () => {
    expect(holding(a).cursor).to.equal(9n);
  });

  it('holds a message that was stored again once, in its new place', () => {
    expect(holding(a, b, message('a', 3n)).messages).to.deep.equal([b, message('a', 3n)]);
  });

  it('fails the check for a missing, changed or misplaced message', () => {
    const problems = [holding(a, b), holding(b), holding(a, { ...b, text: 'c' }), holding(b, a)].map((device) => findProblems(device, [a, b]));
    expect(problems).to.deep.equal([[], ["phone misses number 1, 'a'"], ["phone misses number 2, 'b'"], ['phone holds 1 after 2']]);
  });
});
