import { X509Certificate } from 'node:crypto';
import { expect } from 'chai';
import { readCertificates, readPem, usableMaterial } from '../../../../src/rpc/auth/tls-material.ts';
import { TlsIdentity } from '../../../../src/rpc/auth/tls.ts';
import { ca, leaf, strangers } from '../../../harness/fixtures/certificates.ts';

const [one, two] = [ca.cert, strangers.cert];
const subjectsOf = (pem: string): string[] =>
  readCertificates(pem).certificates.map(({ certificate }) => certificate.serialNumber);
const indented = (pem: string, by: string): string => pem.replaceAll(/^(?=.)/gm, by);
/** Where the second one begins. */
const second = one.split('\n').length;
const own = await leaf({ role: 'client', name: 'alice' });

describe('PEM parsing', () => {
  /** As people save, copy and join it. */
  const written: readonly [string, string][] = [
    ['in standard form', one + two],
    ['joined without a line end between them', one.trimEnd() + two],
    ['indented', indented(one + two, '  ')],
    ['indented with tabs', indented(one + two, '\t')],
    ['with CRLF line endings', (one + two).replaceAll('\n', '\r\n')],
    ['each with a byte-order mark', `\uFEFF${one}\uFEFF${two}`],
    ['with blanks at the ends of lines, and blank lines', (one + two).replaceAll('\n', '  \n\n')],
    ['with unwrapped base64', (one + two).replaceAll(/(?<=[^-])\n(?=[^-])/g, '')],
    ['with words between the blocks', `Root 1\n${one}\n# Root 2: the next one\n${two}that is all`],
    ['with the label X509 CERTIFICATE', one + two.replaceAll('CERTIFICATE', 'X509 CERTIFICATE')],
  ];
  for (const [how, pem] of written) {
    it(`reads and normalizes two certificates ${how}`, () => {
      expect(readCertificates(pem).problems).to.deep.equal([]);
      expect(subjectsOf(pem)).to.deep.equal(subjectsOf(one + two));
      for (const { text } of readCertificates(pem).certificates)
        expect(new X509Certificate(text).raw.length).to.be.above(100);
    });
  }

  it('returns well-formed blocks unchanged', () => {
    expect(readPem(one + own.key).blocks.map(({ text }) => text)).to.deep.equal([one, own.key]);
  });

  const wrong: readonly [string, string, number, string][] = [
    [
      'quoted by a mail program',
      one + indented(two, '> '),
      1,
      `line ${second}: '-----BEGIN ...-----' and '-----END ...-----' must come in pairs, each on its own line`,
    ],
    ['enclosed in quotes', `"${one}"`, 0, 'line 1: '],
    ['partial', one + two.slice(0, 200), 1, `the block at line ${second} has no END line; the file may be truncated`],
    ['truncated before another block', one.slice(0, 200) + two, 0, 'line 4: '],
    ['not valid base64', one + two.replace('MII', 'M*I'), 1, `line ${second + 1}: invalid base64`],
    ['one character short', one + two.replace('MII', 'MI'), 1, `the certificate at line ${second} cannot be read: `],
    ['empty', '', 0, 'no PEM certificate found'],
    ['only a private key', own.key, 0, 'no PEM certificate found, only PRIVATE KEY'],
  ];
  for (const [how, pem, count, problem] of wrong) {
    it(`reports one problem and returns any intact certificates when the text is ${how}`, () => {
      const { certificates, problems } = readCertificates(pem);
      expect(certificates.length, problems.join('\n')).to.equal(count);
      expect(problems).to.have.length(1);
      expect(problems[0]).to.satisfy((said: string) => said.startsWith(problem), problems[0]);
    });
  }

  it('does not include private key content in an error', () => {
    const broken = own.key.replace('MI', 'M*I');
    const secret = own.key.split('\n')[1] ?? '';
    expect(readPem(broken).problems.join()).to.equal('line 2: invalid base64');
    expect(() => new TlsIdentity({ ca: one, cert: own.cert, key: broken }))
      .to.throw('key file: line 2: invalid base64')
      .with.property('message')
      .that.does.not.include(secret.slice(8, 24));
  });
});

describe('usableMaterial', () => {
  it('moves the leaf certificate to the front of the chain', () => {
    const { material } = usableMaterial({ ca: one, cert: one + own.cert, key: own.key });
    expect(material.cert).to.equal(own.cert + one);
    expect(usableMaterial({ ca: one, cert: own.cert + two + one, key: own.key }).material.cert).to.equal(
      own.cert + two + one,
    );
  });

  it('extracts the key from a file that also has other PEM blocks', () => {
    const { material } = usableMaterial({
      ca: one,
      cert: own.cert,
      key: `${own.cert}Bag Attributes: none\n${own.key}`,
    });
    expect(material.key).to.equal(own.key);
  });

  it('accepts empty strings for cert and key', () => {
    expect(usableMaterial({ ca: one, cert: '', key: '' }).problems).to.deep.equal([]);
    expect(new TlsIdentity({ ca: one, cert: '', key: '' }).problems).to.deep.equal([]);
  });

  it('keeps an unreadable ca non-empty, so that Node does not fall back to public roots', () => {
    const { material, hasRoot: isBelieving, problems } = usableMaterial({ ca: `"${one}"` });
    expect([material.ca, isBelieving, problems.length]).to.deep.equal([`"${one}"`, false, 1]);
  });
});
