import { expect } from 'chai';
import {
  ERRORS,
  type ErrorCode,
  omitStackTraces,
  messageOf,
  optional,
  SeqError,
  show,
} from '../../../src/base/errors.ts';

describe('errors', () => {
  const codes = Object.keys(ERRORS) as ErrorCode[];

  it('defines every guaranteed error code in ERRORS, each with a description', () => {
    const promised =
      'INVALID_ARGUMENT OUT_OF_RANGE NOT_OWNER UNAVAILABLE TIMEOUT ABORTED ' +
      'RESOURCE_EXHAUSTED UNAUTHENTICATED PERMISSION_DENIED PROTOCOL CLOSED';
    expect(codes).to.include.members(promised.split(' '));
    for (const code of codes) expect(ERRORS[code].doc, code).to.match(/^[A-Z].*\.$/);
  });

  it('derives definite, retryable and maybeAllocated of a SeqError from its code', () => {
    for (const code of codes) {
      const error = new SeqError(code, 'why');
      expect([error.definite, error.retryable, error.maybeAllocated], code).to.deep.equal([
        ERRORS[code].definite,
        ERRORS[code].retryable,
        !ERRORS[code].definite,
      ]);
    }
  });

  it('marks UNAVAILABLE, TIMEOUT, ABORTED and PROTOCOL as indefinite by default', () => {
    for (const code of ['UNAVAILABLE', 'TIMEOUT', 'ABORTED', 'PROTOCOL'] as const)
      expect(ERRORS[code].definite, code).to.equal(false);
  });

  it('omits the stack of a SeqError after omitStackTraces(), but not that of other errors', () => {
    omitStackTraces();
    try {
      expect(new SeqError('UNAVAILABLE', 'no owner').stack).to.equal('SeqError: no owner');
      expect(new Error('a bug').stack).to.include('errors.test');
    } finally {
      omitStackTraces(false);
    }
    expect(new SeqError('UNAVAILABLE', 'no owner').stack).to.include('errors.test');
  });

  it('lets the definite option override the default of the code', () => {
    expect(new SeqError('UNAVAILABLE', 'no owner', { definite: true }).maybeAllocated).to.equal(false);
  });

  it('matches only SeqErrors in SeqError.is(), optionally by code', () => {
    expect(SeqError.is(new SeqError('CLOSED', 'closed'))).to.equal(true);
    expect(SeqError.is(new SeqError('CLOSED', 'closed'), 'CLOSED')).to.equal(true);
    expect(SeqError.is(new SeqError('CLOSED', 'closed'), 'TIMEOUT')).to.equal(false);
    expect(SeqError.is(new Error('CLOSED'))).to.equal(false);
  });

  it('matches an error from another copy of the package in SeqError.is(), but no lookalike', async () => {
    const copy: { SeqError: typeof SeqError } = await import(
      `${new URL('../../../src/base/errors.ts', import.meta.url).href}?copy`
    );
    const error = new copy.SeqError('TIMEOUT', 'late');
    expect([
      error instanceof SeqError,
      SeqError.is(error),
      SeqError.is(error, 'TIMEOUT'),
      SeqError.is(error, 'CLOSED'),
    ]).to.deep.equal([false, true, true, false]);
    for (const other of [
      JSON.parse(JSON.stringify(error)),
      Object.assign(new Error('late'), { code: 'TIMEOUT' }),
      null,
      1n,
    ])
      expect(SeqError.is(other)).to.equal(false);
  });

  it('adds fields in SeqError.with() and preserves the existing ones', () => {
    const cause = new Error('socket');
    const first = new SeqError('NOT_OWNER', 'elsewhere', {
      cause,
      definite: false,
      retryAfterMs: 5,
      redirect: { id: 'a2', address: 'h:1' },
    });
    const second = first.with({ endpoint: 'h:2', attempts: 3 });
    expect(second).to.include({
      code: 'NOT_OWNER',
      message: 'elsewhere',
      definite: false,
      retryAfterMs: 5,
      endpoint: 'h:2',
      attempts: 3,
      cause,
    });
    expect(second.redirect).to.deep.equal({ id: 'a2', address: 'h:1' });
    expect(second.with({ message: 'gone', definite: true })).to.include({
      message: 'gone',
      definite: true,
      attempts: 3,
    });
  });

  it('with() keeps leaseSuspended', () => {
    const error = new SeqError('UNAVAILABLE', 'no lease', { definite: true, leaseSuspended: true });
    expect(error.with({ attempts: 2 }).leaseSuspended).to.equal(true);
  });

  it('leaves an absent option out instead of setting it to undefined', () => {
    expect(optional('a', undefined)).to.deep.equal({});
    expect(optional('a', 0)).to.deep.equal({ a: 0 });
    expect(Object.hasOwn(new SeqError('CLOSED', 'closed'), 'cause')).to.equal(false);
  });

  it('returns a string from messageOf() for an Error, a string and undefined', () => {
    expect(messageOf(new Error('one'))).to.equal('one');
    expect(messageOf('two')).to.equal('two');
    expect(messageOf(undefined)).to.equal('undefined');
  });

  it('formats any value in at most 80 characters in show(), without throwing', () => {
    for (const value of ['x'.repeat(1_000), Symbol('s'), () => 1, Object.create(null), 10n ** 200n]) {
      expect(show(value).length).to.be.at.most(80);
    }
  });

  it('escapes control and invisible characters in show()', () => {
    expect(show('PK\u0003\u001b[31m\u0000\ufeff\u202e\ta\r\n')).to.equal(
      "'PK\\u{3}\\u{1b}[31m\\u{0}\\u{feff}\\u{202e}\\ta\\r\\n'",
    );
    expect(show('Größe 😀')).to.equal("'Größe 😀'");
    expect(show('\u001b'.repeat(1_000)).length).to.be.at.most(80);
  });
});
