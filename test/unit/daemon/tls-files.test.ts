import { rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { systemRandom as random } from '../../../src/base/random.ts';
import { type KeyedCertificate, makeCa, makeLeaf } from '../../../src/cli/cert/x509.ts';
import { watchTlsFiles, RELOAD_EVERY_MS, requireTls } from '../../../src/daemon/tls-files.ts';
import type { Log } from '../../../src/telemetry/log.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

const DAY_MS = 86_400_000;

describe('the certificate files of a node', () => {
  const folder = temporaryFolder();
  const files = { ca: join(folder, 'ca'), cert: join(folder, 'crt'), key: join(folder, 'key') };

  let clock: VirtualClock;
  let said: string[];
  let reason = '';
  const log: Log = {
    write: (level, event, fields) => {
      said.push(`${level} ${event}`);
      reason = JSON.stringify(fields);
    },
    component: () => log,
  };
  const made = async (days: number): Promise<{ readonly ca: KeyedCertificate; readonly own: KeyedCertificate }> => {
    const validity = { fromMs: clock.wallMs() - DAY_MS, toMs: clock.wallMs() + days * DAY_MS };
    const ca = await makeCa({ name: 'r', validity, random });
    return {
      ca,
      own: await makeLeaf({ ca, principal: { role: 'alloc', name: 'a' }, hosts: [], isServer: true, validity, random }),
    };
  };
  const put = ({ ca, own }: Awaited<ReturnType<typeof made>>): void => {
    for (const [file, text] of [
      [files.ca, ca.cert] as const,
      [files.cert, own.cert] as const,
      [files.key, own.key] as const,
    ])
      writeFileSync(file, text);
  };

  beforeEach(async () => {
    clock = new VirtualClock();
    said = [];
    put(await made(100));
  });

  it('are reloaded only when they change', async () => {
    const { identity, close } = watchTlsFiles(files, { clock, log });
    const first = identity.context;
    clock.advance(RELOAD_EVERY_MS);
    expect([said, identity.context]).to.deep.equal([[], first]);
    const next = await made(100);
    put(next);
    clock.advance(RELOAD_EVERY_MS);
    expect(said).to.deep.equal(['info certificateReplaced']);
    expect(identity.material.cert).to.equal(next.own.cert);
    expect(identity.context).to.not.equal(first);
    close();
  });

  it('expire while they are in use, and are valid again once renewed', async () => {
    const { hasExpired, close } = watchTlsFiles(files, { clock, log });
    const seen = [hasExpired()];
    clock.suspend(101 * DAY_MS);
    clock.advance(RELOAD_EVERY_MS);
    seen.push(hasExpired());
    put(await made(100));
    clock.advance(RELOAD_EVERY_MS);
    expect([...seen, hasExpired()]).to.deep.equal([false, true, false]);
    close();
  });

  it('are ignored with one logged error while invalid, and are loaded once valid again', async () => {
    const { identity, close } = watchTlsFiles(files, { clock, log });
    const first = identity.context;
    const next = await made(100);
    writeFileSync(files.cert, next.own.cert);
    for (let look = 0; look < 3; look++) clock.advance(RELOAD_EVERY_MS);
    expect([said, identity.context]).to.deep.equal([['error certificateRefused'], first]);
    put(next);
    clock.advance(RELOAD_EVERY_MS);
    expect(said).to.deep.equal(['error certificateRefused', 'info certificateReplaced']);
    close();
  });

  it('are not reloaded if the CA file is quoted, truncated, empty or has no root', async () => {
    const { identity, close } = watchTlsFiles(files, { clock, log });
    const { ca } = identity.material;
    const next = await made(100);
    for (const [text, why] of [
      [`"${next.ca.cert}"`, 'each on its own line'],
      [next.ca.cert.slice(0, 300), 'the file may be truncated'],
      [next.own.cert, 'no root certificate found'],
      ['', 'the CA file contains no certificate'],
    ] as const) {
      said = [];
      writeFileSync(files.ca, text);
      for (let look = 0; look < 3; look++) clock.advance(RELOAD_EVERY_MS);
      expect(said, why).to.deep.equal(['error certificateRefused']);
      expect(reason).to.include(why);
      expect(identity.material.ca).to.equal(ca);
    }
    close();
  });

  for (const [what, change, why] of [
    ['of another root', 'root', 'does not chain to any valid root'],
    ['that has expired', { validity: { fromMs: 0, toMs: DAY_MS } }, 'is valid only from'],
    ['for another host', { hosts: ['other.example'] }, 'does not name a.example'],
    ['of another node', { principal: { role: 'alloc', name: 'b' } }, 'lacks the URI seqsvr://alloc/a'],
    ['that no server may use', { isServer: false }, 'both server and client'],
  ] as const) {
    it(`are not reloaded with a certificate ${what}, which is reported until fixed`, async () => {
      const { ca } = await made(100);
      const validity = { fromMs: clock.wallMs() - DAY_MS, toMs: clock.wallMs() + 99 * DAY_MS };
      const principal = { role: 'alloc', name: 'a' } as const;
      const terms = { ca, principal, hosts: ['a.example'], isServer: true, validity, random };
      const own = await makeLeaf(terms);
      put({ ca, own });
      const troubles: (string | undefined)[] = [];
      const onChecked = (trouble: string | undefined) => void troubles.push(trouble);
      const { identity, close } = watchTlsFiles(files, { clock, log, host: 'a.example', onChecked });
      put({ ca, own: await makeLeaf({ ...terms, ...(change === 'root' ? { ca: (await made(100)).ca } : change) }) });
      clock.advance(2 * RELOAD_EVERY_MS);
      expect([said, identity.material.cert]).to.deep.equal([['error certificateRefused'], own.cert]);
      put({ ca, own });
      clock.advance(RELOAD_EVERY_MS);
      expect(troubles.map((trouble) => trouble?.includes(why))).to.deep.equal([undefined, true, true, undefined]);
      close();
    });
  }

  type Made = Awaited<ReturnType<typeof made>>;
  for (const [what, damage] of Object.entries<(kept: Made, other: Made) => void>({
    'the certificate does not match the key': (_, { own }) => writeFileSync(files.cert, own.cert),
    'the key file is missing': () => rmSync(files.key),
    'the new certificate is of an unknown root': ({ ca }, { own }) => put({ ca, own }),
    'the remaining root is quoted': ({ ca }) => writeFileSync(files.ca, JSON.stringify(ca.cert)),
    'the CA file ends in half a certificate': ({ ca }, other) =>
      writeFileSync(files.ca, ca.cert + other.ca.cert.slice(0, 99)),
  })) {
    it(`stop trusting a removed root although ${what}`, async () => {
      const [kept, removed] = [await made(100), await made(100)];
      const restore = () => (put(kept), writeFileSync(files.ca, kept.ca.cert + removed.ca.cert));
      restore();
      let trouble: string | undefined;
      const { identity, close } = watchTlsFiles(files, { clock, log, onChecked: (found) => void (trouble = found) });
      put(kept);
      damage(kept, await made(100));
      clock.advance(RELOAD_EVERY_MS);
      expect(identity.material.ca, 'the files may be half written').to.include(removed.ca.cert);
      clock.advance(3 * RELOAD_EVERY_MS);
      expect(identity.material).to.include({ ca: kept.ca.cert, cert: kept.own.cert });
      expect(said).to.deep.equal(['error certificateRefused', 'warn rootsReplaced']);
      expect(trouble).to.be.a('string');
      restore();
      clock.advance(RELOAD_EVERY_MS);
      expect([identity.material.ca, trouble]).to.deep.equal([kept.ca.cert + removed.ca.cert, undefined]);
      close();
    });
  }

  it('stop trusting a removed root that signed their own certificate, and report that certificate', async () => {
    let trouble: string | undefined;
    const { identity, close } = watchTlsFiles(files, { clock, log, onChecked: (found) => void (trouble = found) });
    const { ca } = await made(100);
    writeFileSync(files.ca, ca.cert);
    clock.advance(4 * RELOAD_EVERY_MS);
    expect(identity.material.ca).to.equal(ca.cert);
    expect(trouble).to.include('does not chain to any valid root');
    close();
  });

  it('log certificatePassedOver at startup for a malformed root, and fail the start without any root', async () => {
    const next = await made(100);
    writeFileSync(files.ca, `${next.ca.cert}"${next.ca.cert}"`);
    const { identity, close } = watchTlsFiles(files, { clock, log });
    expect([said, identity.material.ca]).to.deep.equal([['error certificatePassedOver'], next.ca.cert]);
    close();
    writeFileSync(files.ca, `"${next.ca.cert}"`);
    expect(() => watchTlsFiles(files, { clock, log })).to.throw('must come in pairs');
  });

  it('must hold a usable root', async () => {
    const next = await made(100);
    const tls = { ...files, peer: undefined, tokens: undefined };
    expect(() => requireTls(tls)).not.to.throw();
    writeFileSync(files.ca, `${next.ca.cert}"${next.ca.cert}"`);
    expect(() => requireTls(tls), 'one root is still usable').not.to.throw();
    expect(() => requireTls({ ...tls, ca: files.cert, peer: files })).to.throw(SeqError, 'no root certificate found');
    expect(() => requireTls(undefined)).not.to.throw();
  });

  it('make watchTlsFiles throw if they are missing or invalid at startup', () => {
    writeFileSync(files.key, 'no key');
    expect(() => watchTlsFiles(files, { clock, log })).to.throw('invalid TLS credentials');
    expect(() => watchTlsFiles({ ...files, ca: join(folder, 'none') }, { clock, log })).to.throw('none');
  });
});
