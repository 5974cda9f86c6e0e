import { expect } from 'chai';
import { ERRORS, SeqError } from '../../../../src/base/errors.ts';
import { errorResponse, HTTP_STATUS, HttpError } from '../../../../src/gateway/http/response.ts';

describe('errorResponse', () => {
  it('has an HTTP status for every error code', () => {
    expect(Object.keys(HTTP_STATUS)).to.have.members(Object.keys(ERRORS));
  });

  it('uses 429, 499 and 5xx only for retryable codes, ABORTED, CLOSED and PROTOCOL', () => {
    const comesAgain = Object.entries(HTTP_STATUS)
      .filter(([, status]) => status === 429 || status >= 499)
      .map(([code]) => code);
    const retryable = Object.entries(ERRORS).filter(([, { retryable: is }]) => is);
    // A gateway that closes is one of several; one that cannot read a server's answer is not at fault.
    expect(comesAgain).to.have.members([...retryable.map(([code]) => code), 'ABORTED', 'CLOSED', 'PROTOCOL']);
  });

  it('includes code, message, retryable, definite and the retry delay', () => {
    const error = new SeqError('RESOURCE_EXHAUSTED', 'the queue is full', { retryAfterMs: 1_001 });
    expect(errorResponse(error)).to.deep.equal({
      status: 429,
      headers: { 'retry-after': '2' },
      body: {
        error: {
          code: 'RESOURCE_EXHAUSTED',
          message: 'the queue is full',
          retryable: true,
          definite: true,
          retryAfterMs: 1_001,
        },
      },
    });
  });

  it('reports definite: false for TIMEOUT', () => {
    expect(errorResponse(new SeqError('TIMEOUT', 'x')).body).to.deep.include({
      error: { code: 'TIMEOUT', message: 'x', retryable: true, definite: false },
    });
  });

  it('uses the status and headers of an HttpError', () => {
    const refused = new HttpError(405, new SeqError('INVALID_ARGUMENT', 'x'), { allow: 'GET' });
    expect(errorResponse(refused)).to.deep.include({ status: 405, headers: { allow: 'GET' } });
  });

  it('returns 500 INTERNAL for an unexpected error, without its message', () => {
    const { status, body } = errorResponse(new Error('the secret'));
    expect(status).to.equal(500);
    expect(JSON.stringify(body)).to.include('INTERNAL').and.not.include('secret');
  });
});
