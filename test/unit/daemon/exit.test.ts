import { expect } from 'chai';
import { InvariantError } from '../../../src/base/assert.js';
import { type ConnectionFault, SeqError } from '../../../src/base/errors.js';
import { EXIT, exitCodeOf, explain, RefusedError } from '../../../src/daemon/exit.js';
import { cannotListen } from '../../../src/model/address.js';
import { CorruptionError } from '../../../src/store/storage/errors.js';

describe('exit', () => {
  const rows = [
    ['INVALID_ARGUMENT', EXIT.usage],
    ['UNAVAILABLE', EXIT.unreachable],
    ['TIMEOUT', EXIT.unreachable],
    ['UNAUTHENTICATED', EXIT.denied],
    ['PERMISSION_DENIED', EXIT.denied],
    ['ABORTED', EXIT.interrupted],
    ['OUT_OF_RANGE', EXIT.failed],
    ['WOULD_LOSE_QUORUM', EXIT.unsafe],
  ] as const;
  for (const [code, exit] of rows)
    it(`ends with ${exit} after ${code}`, () => expect(exitCodeOf(new SeqError(code, 'x'))).to.equal(exit));
  it('ends with 5 when it was refused for safety', () => expect(exitCodeOf(new RefusedError('x'))).to.equal(5));
  it('ends with 1 after a bug', () => expect(exitCodeOf(new InvariantError('x'))).to.equal(1));

  it('says what, why and what to do', () => {
    expect(
      explain(new SeqError('UNAVAILABLE', 'nobody at 127.0.0.1:7070', { definite: true }), { debug: false }).split(
        '\n',
      ),
    ).to.deep.equal([
      'error UNAVAILABLE: nobody at 127.0.0.1:7070',
      "is the cluster running? 'seqctl cluster status' shows its health",
    ]);
  });

  it('suggests a dev cluster only if no cluster was named and nothing listens', () => {
    const adviceOn = (error: SeqError, devCommand?: string): string => explain(error, { debug: false, devCommand });
    const refused = new SeqError('UNAVAILABLE', 'any text', { connectionFault: 'refused' });
    expect(adviceOn(refused, 'npm start')).to.include("'npm start' starts one");
    expect(adviceOn(refused)).not.to.include('npm start');
    const fromServer = new SeqError('UNAVAILABLE', 'no lease: connect ECONNREFUSED');
    expect(adviceOn(fromServer, 'npm start')).not.to.include('npm start');
  });

  it('asks whether the cluster runs when the time ended because nobody listens, however deep that is', () => {
    const refused = new SeqError('UNAVAILABLE', 'any text', { connectionFault: 'refused' });
    for (const cause of [refused, new Error('between', { cause: refused })]) {
      const text = explain(new SeqError('TIMEOUT', 'x', { cause, definite: true }), { debug: false });
      expect(text).to.include('is the cluster running?').and.not.to.include('--timeout');
    }
    const busy = new SeqError('UNAVAILABLE', 'no lease');
    expect(explain(new SeqError('TIMEOUT', 'x', { cause: busy }), { debug: false })).to.include('longer --timeout');
  });

  it('recognises a refused connection by the code of its cause', () => {
    const cause = Object.assign(new Error('any text'), { code: 'ECONNREFUSED' });
    expect(explain(new SeqError('TIMEOUT', 'x', { cause }), { debug: false })).to.include('is the cluster running?');
  });

  it('adds no advice to a failure to listen, whatever its message', () => {
    for (const [syscall, code] of Object.entries({ listen: 'EADDRNOTAVAIL', getaddrinfo: 'ENOTFOUND' })) {
      const error = cannotListen('h:1', Object.assign(new Error('any text'), { syscall, code }));
      expect(explain(error.with({ message: 'x' }), { debug: false })).to.equal('error UNAVAILABLE: x');
    }
  });

  it('speaks of TLS when one side spoke it and the other did not, and of a longer time no more', () => {
    const adviceOn = (connectionFault: ConnectionFault): string => {
      const cause = new SeqError('UNAVAILABLE', 'any text', { connectionFault });
      return explain(new SeqError('TIMEOUT', 'x', { cause, definite: true }), { debug: false });
    };
    expect(adviceOn('notTls')).to.include('leave --ca out').and.not.to.include('--timeout');
    expect(adviceOn('closed')).to.include('give --ca, --cert and --key').and.not.to.include('--timeout');
  });

  it('shows a stack trace, with its causes, only to whoever asked for it', () => {
    const error = new SeqError('PROTOCOL', 'outer', { cause: new Error('inner') });
    expect(explain(error, { debug: false })).not.to.include('    at ');
    expect(explain(error, { debug: true }))
      .to.include('    at ')
      .and.to.include('caused by Error: inner');
  });

  it('calls damage by its name, and not a bug', () => {
    expect(explain(new CorruptionError('the log has a hole'), { debug: false }).split('\n')).to.deep.equal([
      'error DamageError: the log has a hole',
      'keep a copy of the data directory; OPERATIONS.md explains how to recover the node',
    ]);
    expect(exitCodeOf(new CorruptionError('x'))).to.equal(EXIT.failed);
  });

  it('calls what the system refuses no bug', () => {
    const full = Object.assign(new Error('ENOSPC: no space left on device, write'), { syscall: 'write' });
    expect(explain(full, { debug: false })).to.equal('error: ENOSPC: no space left on device, write');
    expect(explain(new Error('x'), { debug: false })).to.include('may be a bug');
  });

  it('says of a change whose answer was lost where to look, and nothing of numbers', () => {
    const text = explain(new SeqError('TIMEOUT', 'x'), { debug: false, changes: 'look there' });
    expect(text).to.include('look there').and.not.to.include('a gap');
  });

  it('says when a number may have been lost', () => {
    expect(explain(new SeqError('TIMEOUT', 'x'), { debug: false })).to.include('a gap, never a repeat');
    expect(explain(new SeqError('TIMEOUT', 'x', { definite: true }), { debug: false })).not.to.include('a gap');
  });
});
