import { X509Certificate } from 'node:crypto';
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { systemRandom as random } from '../../../src/base/random.ts';
import { expiryWarnings } from '../../../src/cli/cert/expiry-warnings.ts';
import { makeCa, makeLeaf } from '../../../src/cli/cert/x509.ts';
import { REJECTION_PERIOD_MS, REJECTIONS_MAX } from '../../../src/daemon/certificate-log.ts';
import { nodeSecurity } from '../../../src/daemon/security.ts';
import { RELOAD_EVERY_MS } from '../../../src/daemon/tls-files.ts';
import { lifetimeOf } from '../../../src/rpc/auth/expiry.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

const DAY_MS = 86_400_000;

describe('the certificates that a running node announces', () => {
  let scratch: string;
  before(() => void (scratch = temporaryFolder({ isInProject: true })));

  async function start({ days = 365, caDays = 3_650, startDay = 0, otherCaDays = 3_650 }) {
    const clock = new VirtualClock();
    const fromMs = clock.wallMs() - startDay * DAY_MS;
    const lasting = (count: number) => ({ fromMs, toMs: fromMs + count * DAY_MS });
    const ca = await makeCa({ name: 'root', validity: lasting(caDays), random });
    const other = await makeCa({ name: 'other', validity: lasting(otherCaDays), random });
    const principal = { role: 'gateway', name: 'g' } as const;
    const own = await makeLeaf({ ca, principal, hosts: [], isServer: true, validity: lasting(days), random });
    const tls = { ca: '', cert: '', key: '' };
    for (const [part, text] of [
      ['ca', other.cert + ca.cert],
      ['cert', own.cert],
      ['key', own.key],
    ] as const)
      writeFileSync((tls[part] = join(scratch, part)), text);
    const warned: string[] = [];
    const log = {
      component: () => log,
      write: (level: string, _: string, { holder }: { holder: string }) => level === 'warn' && warned.push(holder),
    };
    const security = nodeSecurity({ role: 'gateway', tls } as never, { clock, log: log as never });
    /** Only the wall clock moves, as on a machine that sleeps. */
    const warningsOn = (day: number): string[] => {
      clock.jumpWall(fromMs + day * DAY_MS - clock.wallMs());
      clock.advance(2 * RELOAD_EVERY_MS);
      return warned.splice(0);
    };
    const caller = (name: string) => ({ holder: `client/${name}`, endsAt: '', ...lasting(90) });
    return { clock, tls, security, warned, warningsOn, caller, other };
  }

  for (const [days, firstDay] of [
    [365, 335],
    [3_000, 2_970],
    [20, 18],
  ] as const)
    it(`include its own once a day from day ${firstDay} of ${days}`, async () => {
      const { warningsOn } = await start({ days });
      expect([-0.1, 0, 0.9, 1].map((later) => warningsOn(firstDay + later).length)).to.deep.equal([0, 1, 0, 1]);
    });

  it('are logged at its start too', async () => {
    expect((await start({ startDay: 352 })).warned).to.deep.equal(['gateway/g']);
  });

  it('include CAs and callers, and reach the status from a gateway, each once with its remedy', async () => {
    const { clock, tls, security, warningsOn, caller } = await start({ caDays: 91 });
    security.callers!.onVerified!(caller('orders'));
    expect(security.expiryStatus()).to.deep.equal({});
    expect(warningsOn(85)).to.deep.equal(['ca/root', 'client/orders']);
    const answer = { status: { vitals: { certificateSecondsLeft: {}, gateways: [security.expiryStatus()] } } } as never;
    const lines = expiryWarnings([answer, answer], { tls: { ...tls, tokenFile: undefined }, wallMs: clock.wallMs() });
    expect(lines).to.have.length(2);
    expect(lines[0]).to.match(/^the certificate of client\/orders will expire on [\d-]{10}: run 'seqctl cert renew/);
    expect(lines[1]).to.match(/of ca\/root will .*cert create-ca/);
  });

  it('include a further root only once a caller uses it', async () => {
    const { clock, tls, security, warningsOn, other } = await start({ otherCaDays: 10 });
    expect(warningsOn(9.5)).to.deep.equal([]);
    expect(expiryWarnings([], { tls: { ...tls, tokenFile: undefined }, wallMs: clock.wallMs() })).to.deep.equal([]);
    const issuerCertificate = new X509Certificate(other.cert).toLegacyObject();
    const leaf = { ...issuerCertificate, ca: false, valid_to: 'Jan 1 00:00:00 2999 GMT', issuerCertificate };
    security.callers!.onVerified!(lifetimeOf(leaf));
    expect(warningsOn(9.6)).to.deep.equal(['ca/other']);
  });

  it('leave the status once a caller has disconnected, and another node has seen its new one', async () => {
    const { clock, security, caller } = await start({ startDay: 85 });
    const close = security.callers!.onVerified!(caller('orders'));
    const countIfOtherNodeSees = (days: number): number => {
      const vitals = { certificateSecondsLeft: { 'caller:client/orders': days * 86_400 } };
      const answers = [{ status: security.expiryStatus() }, { status: { vitals } }] as never;
      return expiryWarnings(answers, { tls: undefined, wallMs: clock.wallMs() }).length;
    };
    expect(countIfOtherNodeSees(90)).to.equal(1);
    close();
    expect([5, 90].map(countIfOtherNodeSees)).to.deep.equal([1, 0]);
  });

  it('include a limited number of rejected ones, of which a persistent one hides no other', async () => {
    const { clock, security, warned, caller } = await start({});
    for (let at = 0; at < 1_000; at++)
      security.callers!.onRefused!('CERT_HAS_EXPIRED', caller(at < 500 ? 'a' : `${at}`));
    expect([warned.length, new Set(warned).size]).to.deep.equal([REJECTIONS_MAX, REJECTIONS_MAX]);
    clock.advance(REJECTION_PERIOD_MS);
    security.callers!.onRefused!('CERT_HAS_EXPIRED', caller('a'));
    expect(warned.at(-1)).to.equal('client/a');
  });
});
