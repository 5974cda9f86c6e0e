import { inspect } from 'node:util';
import { expect } from 'chai';
import { parseCallOptions, parseClientOptions, parseUids } from '../../../src/client/options.ts';

const ENDPOINTS = ['127.0.0.1:7070'];
const DEFAULTS = { timeoutMs: 700, strict: false };

describe('client/options', () => {
  describe('cluster', () => {
    const ID = '0123456789abcdef0123456789abcdef';
    const parse = (cluster: unknown) => parseClientOptions({ endpoints: ['a:1'], cluster: cluster as string }).cluster;

    it('is optional, and accepts 32 hex digits in either case or as a UUID', () => {
      expect([undefined, ID, ID.toUpperCase(), '01234567-89AB-CDEF-0123-456789ABCDEF'].map(parse)).to.deep.equal([
        undefined,
        ID,
        ID,
        ID,
      ]);
    });

    it('rejects a malformed id with INVALID_ARGUMENT', () => {
      for (const cluster of ['', ID.slice(1), `${ID}0`, `g${ID.slice(1)}`, `${ID}\n`, 7, null, [ID]]) {
        expect(() => parse(cluster), String(cluster))
          .to.throw(/cluster must be 32 hex digits, got /)
          .with.property('code', 'INVALID_ARGUMENT');
      }
    });
  });

  it('fills in the documented defaults', () => {
    expect(parseClientOptions({ endpoints: [...ENDPOINTS, ...ENDPOINTS] })).to.deep.include({
      endpoints: ENDPOINTS,
      timeoutMs: 5_000,
      retry: { maxAttempts: 32, baseMs: 10, maxMs: 500 },
    });
  });

  for (const { options, rule } of [
    { options: undefined, rule: /options must be an object, got undefined/ },
    { options: {}, rule: /endpoints must be an array of 1 to 64 host:port, got undefined/ },
    { options: { endpoints: [] }, rule: /1 to 64 host:port, got 0/ },
    { options: { endpoints: '127.0.0.1:7070' }, rule: /got '127.0.0.1:7070'/ },
    { options: { endpoints: ['127.0.0.1'] }, rule: /host:port.*'127.0.0.1'/ },
    { options: { endpoints: ['127.0.0.1:70700'] }, rule: /'127.0.0.1:70700'/ },
    { options: { endpoints: ['127.0.0.1:0'] }, rule: /port in \[1, 65535\]/ },
    { options: { endpoints: [7070] }, rule: /must be a string, host:port, got 7070/ },
    { options: { endpoints: ENDPOINTS, token: 'abc' }, rule: /token needs tls: it is never sent in plaintext/ },
    { options: { endpoints: ENDPOINTS, token: 'a b', tls: { ca: '' } }, rule: /^token must be 1 to 256 of (?!.*a b)/ },
    { options: { endpoints: ENDPOINTS, tls: { cert: 'x', key: 'y' } }, rule: /tls.ca must be PEM text/ },
    {
      options: { endpoints: ENDPOINTS, tls: { ca: 'x', certificate: 'y' } },
      rule: /tls has an unknown key 'certificate'/,
    },
    { options: { endpoints: ENDPOINTS, tls: { ca: 'x' } }, rule: /the CA file contains no certificate/ },
    { options: { endpoints: ENDPOINTS, timeout: 5 }, rule: /unknown key 'timeout'/ },
    { options: { endpoints: ENDPOINTS, timeoutMs: 0 }, rule: /timeoutMs .*\[1, 600000\], got 0/ },
    { options: { endpoints: ENDPOINTS, timeoutMs: '5s' }, rule: /timeoutMs .* got '5s'/ },
    { options: { endpoints: ENDPOINTS, timeoutMs: Number.NaN }, rule: /got NaN/ },
    { options: { endpoints: ENDPOINTS, retry: { maxAttempts: 0 } }, rule: /retry.maxAttempts .* got 0/ },
    {
      options: { endpoints: ENDPOINTS, retry: { baseMs: 50, maxMs: 10 } },
      rule: /retry.maxMs .*\[50, 60000\], got 10/,
    },
    { options: { endpoints: ENDPOINTS, retry: { tries: 3 } }, rule: /unknown key 'tries'/ },
  ]) {
    const title =
      'parseClientOptions throws INVALID_ARGUMENT with the violated rule ' +
      `for ${inspect(options, { breakLength: Infinity })}`;
    it(title, () => {
      expect(() => parseClientOptions(options as never))
        .to.throw(rule)
        .with.property('code', 'INVALID_ARGUMENT');
    });
  }

  it('defaults the timeoutMs of a call to that of the client', () => {
    expect(parseCallOptions({}, DEFAULTS).timeoutMs).to.equal(700);
    expect(parseCallOptions({ timeoutMs: 30 }, DEFAULTS).timeoutMs).to.equal(30);
  });

  for (const options of [5, null, [], { timeoutMs: -1 }, { timeoutMs: 1.5 }, { signal: 'stop' }, { deadline: 3 }]) {
    it(`parseCallOptions throws INVALID_ARGUMENT for the options ${inspect(options)}`, () => {
      expect(() => parseCallOptions(options as never, DEFAULTS))
        .to.throw()
        .with.property('code', 'INVALID_ARGUMENT');
    });
  }

  for (const uids of [5, '42', [-1], [1.5], ['x'], [2n ** 64n], [null]]) {
    it(`parseUids throws INVALID_ARGUMENT for ${inspect(uids)}, which is not an array of valid uids`, () => {
      expect(() => parseUids(uids as never))
        .to.throw()
        .with.property('code', 'INVALID_ARGUMENT');
    });
  }
});
