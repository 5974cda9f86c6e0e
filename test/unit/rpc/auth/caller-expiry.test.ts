import { expect } from 'chai';
import { CallerCertificates, RECENT_MS, TRACKED_CALLERS_MAX } from '../../../../src/rpc/auth/caller-certificates.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

const DAY_MS = 86_400_000;

describe('CallerCertificates', () => {
  let clock: VirtualClock;
  let callers: CallerCertificates;
  const connect = (holder: string, days: number) =>
    callers.open({ holder, fromMs: 0, toMs: clock.wallMs() + days * DAY_MS, endsAt: '' });

  beforeEach(() => {
    clock = new VirtualClock();
    callers = new CallerCertificates(clock);
  });

  it('reports the new expiry once no instance uses the old certificate, and omits node certificates', () => {
    const close = connect('monitor/prometheus', 1);
    connect('alloc/a', 1);
    connect('monitor/prometheus', 10);
    expect(callers.secondsLeft).to.deep.equal({ 'caller:monitor/prometheus': 86_400 });
    close();
    expect(callers.secondsLeft).to.deep.equal({ 'caller:monitor/prometheus': 864_000 });
  });

  it('reports an expired certificate for one more day', () => {
    connect('client/old', 1)();
    clock.advance(2 * DAY_MS);
    expect(callers.secondsLeft).to.deep.equal({ 'caller:client/old': -86_400 });
    clock.advance(1);
    expect(callers.secondsLeft).to.deep.equal({});
  });

  it('counts a caller as recent while it is connected, and for two more days', () => {
    const close = connect('client/orders', 100);
    clock.advance(50 * DAY_MS);
    expect(callers.recent).to.have.length(1);
    close();
    clock.advance(RECENT_MS);
    expect(callers.recent).to.have.length(1);
    clock.advance(1);
    expect(callers.recent).to.have.length(0);
  });

  it('keeps the certificates that expire first at TRACKED_CALLERS_MAX', () => {
    for (let at = 0; at < 2 * TRACKED_CALLERS_MAX; at++) connect(`client/c${at}`, 10 + at);
    connect('admin/urgent', 1);
    expect(Object.keys(callers.secondsLeft))
      .to.have.length(TRACKED_CALLERS_MAX)
      .and.include.members(['caller:admin/urgent', 'caller:client/c0']);
  });
});
