import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { ChannelConnection } from '../../../../src/rpc/client/channel.ts';

describe('Connection', () => {
  it('closes after its last call when retired, or immediately if it has no calls', () => {
    const log: string[] = [];
    const busy = new ChannelConnection({ address: '127.0.0.1:1', clock: systemClock });
    for (let count = 0; count < 2; count++) busy.began();
    busy.retire(() => log.push('busy'));
    busy.ended();
    expect(log).to.deep.equal([]);
    busy.ended();
    expect(log).to.deep.equal(['busy']);
    const idle = new ChannelConnection({ address: '127.0.0.1:1', clock: systemClock });
    idle.retire(() => log.push('idle'));
    expect(log).to.deep.equal(['busy', 'idle']);
  });

  it('reports isStuck as false before any connection attempt', () => {
    const connection = new ChannelConnection({
      address: '127.0.0.1:1',
      clock: { ...systemClock, nowMs: () => 1_000_000 },
    });
    expect(connection.isStuck()).to.equal(false);
    connection.close();
  });
});
