import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { cannotListen, isDialable, isWildcard, splitAddress } from '../../../src/model/address.ts';

describe('address', () => {
  it('splitAddress parses host:port and bracketed IPv6, and quotes invalid input in its error', () => {
    expect(splitAddress('localhost:7070')).to.deep.equal({ host: 'localhost', port: 7070 });
    expect(splitAddress('[::1]:0')).to.deep.equal({ host: '[::1]', port: 0 });
    for (const bad of [
      '',
      'localhost',
      'localhost:',
      ':7070',
      'a:b',
      'a:65536',
      '::1:7070',
      'http://a:1',
      'a :1',
      'a:-1',
    ]) {
      expect(() => splitAddress(bad), bad).to.throw(SeqError, `got '${bad}'`);
    }
  });

  it('isDialable requires a host and a non-zero port', () => {
    expect(['a:1', '[::1]:65535'].map(isDialable)).to.deep.equal([true, true]);
    expect(['a:0', 'a', ''].map(isDialable)).to.deep.equal([false, false, false]);
  });

  it('isWildcard is true for 0.0.0.0 and [::], and false for loopback addresses', () => {
    expect(['0.0.0.0:1', '[::]:1'].map(isWildcard)).to.deep.equal([true, true]);
    expect(['127.0.0.1:1', '[::1]:1'].map(isWildcard)).to.deep.equal([false, false]);
  });

  it('cannotListen suggests a fix for EADDRINUSE and EACCES, and keeps the system error as cause', () => {
    const rows: readonly [string, string][] = [
      [
        'listen EADDRINUSE: address already in use',
        'cannot listen on h:80: port 80 is in use by another process; stop it or choose another port',
      ],
      ['listen EACCES: permission denied', 'cannot listen on h:80: port 80 needs privileges; choose one above 1023'],
      [
        'listen EAFNOSUPPORT: address family not supported',
        'cannot listen on h:80: listen EAFNOSUPPORT: address family not supported',
      ],
    ];
    for (const [said, message] of rows) {
      const cause = systemError(said);
      expect(cannotListen('h:80', cause)).to.include({ code: 'INVALID_ARGUMENT', message, cause });
    }
  });

  it('reports an unresolved listen address as retryable', () => {
    for (const said of [
      'getaddrinfo ENOTFOUND h',
      'getaddrinfo EAI_AGAIN h',
      'listen EADDRNOTAVAIL: address not available 10.0.0.1:80',
    ]) {
      const error = cannotListen('h:80', systemError(said));
      expect(
        [error.code, error.message.includes('h is not an address of this machine, or not yet')],
        said,
      ).to.deep.equal(['UNAVAILABLE', true]);
    }
  });
});

/** Builds the error that Node throws with this message. */
function systemError(message: string): Error {
  return Object.assign(new Error(message), { code: /\bE[A-Z_]+/.exec(message)?.[0] });
}
