import { expect } from 'chai';
import { findProblems } from '../../../examples/inbox-sync/check.js';
import { Device } from '../../../examples/inbox-sync/device.js';
import type { Message } from '../../../examples/inbox-sync/store.js';

const message = (id: string, seq: bigint): Message => ({ id, type: 'text', seq, place: seq, text: id });

describe('a device of examples/inbox-sync', () => {
  const [a, b] = [message('a', 1n), message('b', 2_000n)];
  const receipt: Message = { ...message('r', 2_001n), type: 'receipt', text: 'a' };
  const holding = (...messages: Message[]): Device => {
    const device = new Device('phone');
    device.receive({ messages, cursor: 9n });
    return device;
  };

  it('saves the cursor of the page, not its highest number', () => {
    expect(holding(a, b).cursor).to.equal(9n);
  });

  it('stores a resent message once, at its original position', () => {
    const resent = { ...a, seq: 3_000n };
    expect([holding(a, b, resent).messages, holding(b, resent).messages]).to.deep.equal([
      [resent, b],
      [resent, b],
    ]);
  });

  it('counts the messages without a receipt as unread, whichever arrives first', () => {
    expect([holding(a, b, receipt).unread, holding(receipt, b, a).unread]).to.deep.equal([[b], [b]]);
  });

  it('fails the check for a missing, changed, misplaced or wrongly counted message', () => {
    const sent = [a, b].map((each) => ({ ...each, isRead: false }));
    const devices = [
      holding(a, b),
      holding(b),
      holding(a, { ...b, text: 'c' }),
      holding({ ...a, place: 3_000n }, b),
      holding(a, b, receipt),
    ];
    expect(devices.flatMap((device) => findProblems([device], sent))).to.deep.equal([
      "phone misses number 1, 'a'",
      "phone misses number 2000, 'b'",
      'phone shows another order',
      "phone counts 'a' wrongly",
    ]);
  });
});
