import { expect } from 'chai';
import { Authenticator, TRACKED_CALLERS_MAX } from '../../../../src/rpc/auth/authenticator.js';

const DAY_MS = 86_400_000;

describe('Authenticator.certificatesLeft', () => {
  let authenticator: Authenticator;
  const connect = (caller: string, day: number): unknown =>
    authenticator.identify({
      certificate: { subjectaltname: `URI:seqsvr://${caller}`, valid_to: new Date(day * DAY_MS).toUTCString() },
    });

  beforeEach(() => {
    authenticator = new Authenticator();
  });

  it('reports the new expiry after a renewal, and omits node certificates', () => {
    connect('monitor/prometheus', 1);
    connect('alloc/a', 1);
    expect(authenticator.certificatesLeft(0)).to.deep.equal({ 'caller:monitor/prometheus': 86_400 });
    connect('monitor/prometheus', 10);
    expect(authenticator.certificatesLeft(0)).to.deep.equal({ 'caller:monitor/prometheus': 864_000 });
  });

  it('reports an expired certificate for one more day', () => {
    connect('client/old', 1);
    expect(authenticator.certificatesLeft(2 * DAY_MS)).to.deep.equal({ 'caller:client/old': -86_400 });
    expect(authenticator.certificatesLeft(2 * DAY_MS + 1)).to.deep.equal({});
  });

  it('keeps the certificates that expire first at TRACKED_CALLERS_MAX', () => {
    for (let at = 0; at < 2 * TRACKED_CALLERS_MAX; at++) connect(`client/c${at}`, 10 + at);
    connect('admin/urgent', 1);
    expect(Object.keys(authenticator.certificatesLeft(0)))
      .to.have.length(TRACKED_CALLERS_MAX)
      .and.include.members(['caller:admin/urgent', 'caller:client/c0']);
  });
});
