import { createPublicKey, X509Certificate } from 'node:crypto';
import { expect } from 'chai';
import { systemRandom } from '../../../../src/base/random.ts';
import { makeCa, makeLeaf } from '../../../../src/cli/cert/x509.ts';
import { principalOfAltNames } from '../../../../src/rpc/auth/access.ts';
import { errorOf } from '../../rpc/fixture.ts';

const random = systemRandom;
const validity = { fromMs: Date.UTC(2026, 0, 31, 12), toMs: Date.UTC(2051, 1, 1) };
const ca = await makeCa({ name: 'our root', validity, random });
const leafOf = (hosts: readonly string[], isServer = true) =>
  makeLeaf({ ca, principal: { role: 'alloc', name: 'a1' }, hosts, isServer, validity, random });

describe('makeCa and makeLeaf', () => {
  const root = new X509Certificate(ca.cert);

  it('create a self-signed root CA with the given name', () => {
    expect(root.ca).to.equal(true);
    expect(root.subject).to.equal('CN=our root');
    expect(root.verify(root.publicKey)).to.equal(true);
  });

  it('create a leaf signed by the root, with its hosts and role as subject alternative names', async () => {
    const leaf = new X509Certificate((await leafOf(['a1.example', '10.0.0.7', '2001:db8::7', '::ffff:1.2.3.4'])).cert);
    expect([leaf.ca, leaf.checkIssued(root), leaf.verify(root.publicKey)]).to.deep.equal([false, true, true]);
    expect(leaf.checkHost('a1.example')).to.equal('a1.example');
    expect(leaf.checkIP('10.0.0.7')).to.equal('10.0.0.7');
    expect(leaf.checkIP('2001:db8::7')).to.equal('2001:db8::7');
    expect(leaf.checkIP('2001:db8::8')).to.equal(undefined);
    expect(leaf.subjectAltName).to.include('IP Address:0:0:0:0:0:FFFF:102:304');
    expect(principalOfAltNames(leaf.subjectAltName)).to.deep.equal({ role: 'alloc', name: 'a1' });
  });

  it('encode the exact validity dates, before and after 2050', () => {
    expect([root.validFrom, root.validTo]).to.deep.equal(['Jan 31 12:00:00 2026 GMT', 'Feb  1 00:00:00 2051 GMT']);
  });

  it('add the serverAuth key usage only when isServer is true', async () => {
    expect(new X509Certificate((await leafOf([])).cert).keyUsage).to.deep.equal([
      '1.3.6.1.5.5.7.3.1',
      '1.3.6.1.5.5.7.3.2',
    ]);
    expect(new X509Certificate((await leafOf([], false)).cert).keyUsage).to.deep.equal(['1.3.6.1.5.5.7.3.2']);
  });

  it('give each leaf a unique key and serial number', async () => {
    const [one, other] = [await leafOf([]), await leafOf([])].map(({ cert, key }) => ({
      cert: new X509Certificate(cert),
      key,
    }));
    expect(one?.cert.serialNumber).to.not.equal(other?.cert.serialNumber);
    expect(one?.cert.publicKey.equals(createPublicKey(one.key))).to.equal(true);
    expect(one?.key).to.not.equal(other?.key);
  });

  it('reject a signer that is not a CA, a mismatched key, non-PEM input and an invalid host', async () => {
    const leaf = await leafOf([]);
    const of = (signer: typeof ca, host = 'a') =>
      makeLeaf({
        ca: signer,
        principal: { role: 'client', name: 'c' },
        hosts: [host],
        isServer: false,
        validity,
        random,
      });
    expect((await errorOf(of(leaf))).message).to.include('must be a root or intermediate CA');
    expect((await errorOf(of({ cert: ca.cert, key: leaf.key }))).message).to.include('do not belong together');
    expect((await errorOf(of({ cert: 'x', key: 'y' }))).message).to.include('must be PEM');
    expect((await errorOf(of(ca, 'a b'))).message).to.include("a host must be a name or an address, got 'a b'");
  });
});
