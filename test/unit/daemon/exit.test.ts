import { expect } from 'chai';
import { InvariantError } from '../../../src/base/assert.ts';
import { type ConnectionFault, SeqError } from '../../../src/base/errors.ts';
import { EXIT, exitCodeOf, explain, RefusedError } from '../../../src/daemon/exit.ts';
import { NO_CLUSTER } from '../../../src/model/no-cluster.ts';
import { cannotListen } from '../../../src/model/address.ts';
import { CorruptionError } from '../../../src/store/storage/errors.ts';

describe('exitCodeOf and explain', () => {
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
    it(`returns ${exit} for ${code}`, () => expect(exitCodeOf(new SeqError(code, 'x'))).to.equal(exit));
  it('returns 5 for a RefusedError', () => expect(exitCodeOf(new RefusedError('x'))).to.equal(5));
  it('returns 1 for an InvariantError', () => expect(exitCodeOf(new InvariantError('x'))).to.equal(1));

  it('prints the error code, the message and a line of advice', () => {
    expect(
      explain(new SeqError('UNAVAILABLE', 'nobody at 127.0.0.1:7070', { definite: true }), { debug: false }).split(
        '\n',
      ),
    ).to.deep.equal([
      'error UNAVAILABLE: nobody at 127.0.0.1:7070',
      "is the cluster running? 'seqctl cluster status' shows its health",
    ]);
  });

  it('does not ask whether the cluster runs if a node says that it has none', () => {
    expect(explain(new SeqError('UNAVAILABLE', NO_CLUSTER), { debug: false })).not.to.include('is the cluster running');
  });

  it('suggests a dev cluster only if no cluster was named and nothing listens', () => {
    const adviceOn = (error: SeqError, devCommand?: string): string => explain(error, { debug: false, devCommand });
    const refused = new SeqError('UNAVAILABLE', 'any text', { connectionFault: 'refused' });
    expect(adviceOn(refused, 'npm start')).to.include("'npm start' starts one");
    expect(adviceOn(refused)).not.to.include('npm start');
    const fromServer = new SeqError('UNAVAILABLE', 'no lease: connect ECONNREFUSED');
    expect(adviceOn(fromServer, 'npm start')).not.to.include('npm start');
  });

  it('asks whether the cluster is running if any cause of a TIMEOUT is a refused connection', () => {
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

  it('suggests TLS flags instead of --timeout when only one side uses TLS', () => {
    const adviceOn = (connectionFault: ConnectionFault): string => {
      const cause = new SeqError('UNAVAILABLE', 'any text', { connectionFault });
      return explain(new SeqError('TIMEOUT', 'x', { cause, definite: true }), { debug: false });
    };
    expect(adviceOn('notTls')).to.include('leave --ca out').and.not.to.include('--timeout');
    expect(adviceOn('closed')).to.include('give --ca, --cert and --key').and.not.to.include('--timeout');
  });

  it('prints the stack trace and its causes only with debug', () => {
    const error = new SeqError('PROTOCOL', 'outer', { cause: new Error('inner') });
    expect(explain(error, { debug: false })).not.to.include('    at ');
    expect(explain(error, { debug: true }))
      .to.include('    at ')
      .and.to.include('caused by Error: inner');
  });

  it('prints a CorruptionError as DamageError with recovery advice, and returns 1', () => {
    expect(explain(new CorruptionError('the log has a hole'), { debug: false }).split('\n')).to.deep.equal([
      'error DamageError: the log has a hole',
      'keep a copy of the data directory; OPERATIONS.md explains how to recover the node',
    ]);
    expect(exitCodeOf(new CorruptionError('x'))).to.equal(EXIT.failed);
  });

  it("prints 'may be a bug' for an unknown error, but not for a system call error", () => {
    const full = Object.assign(new Error('ENOSPC: no space left on device, write'), { syscall: 'write' });
    expect(explain(full, { debug: false })).to.equal('error: ENOSPC: no space left on device, write');
    expect(explain(new Error('x'), { debug: false })).to.include('may be a bug');
  });

  it('prints the changes hint instead of the gap warning when a change times out', () => {
    const text = explain(new SeqError('TIMEOUT', 'x'), { debug: false, changes: 'look there' });
    expect(text).to.include('look there').and.not.to.include('a gap');
  });

  it('warns of a possible gap only if a TIMEOUT is not definite', () => {
    expect(explain(new SeqError('TIMEOUT', 'x'), { debug: false })).to.include('a gap, never a repeat');
    expect(explain(new SeqError('TIMEOUT', 'x', { definite: true }), { debug: false })).not.to.include('a gap');
  });
});
