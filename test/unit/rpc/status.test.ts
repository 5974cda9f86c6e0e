import { Metadata, type ServiceError, status } from '@grpc/grpc-js';
import { expect } from 'chai';
import { ERRORS, type ErrorCode, SeqError } from '../../../src/base/errors.ts';
import { atAddress } from '../../../src/client/errors.ts';
import { FinalRefusal } from '../../../src/client/retry-policy.ts';
import { forCaller } from '../../../src/gateway/errors.ts';
import { floorRefusal, isFloorRefusal } from '../../../src/model/operation.ts';
import { errorFromDetail, errorFromWire, errorToDetail, errorToWire, type WireError } from '../../../src/rpc/status.ts';

describe('gRPC error conversion', () => {
  const codes = Object.keys(ERRORS) as ErrorCode[];

  it('carries superseded as a field, regardless of the message', () => {
    const received = (message: string, options = {}) =>
      errorFromDetail(errorToDetail(new SeqError('NOT_OWNER', message, options))).with({}).superseded;
    expect(received('any text', { superseded: true })).to.equal(true);
    expect(received('superseded: incarnation x of a is a former one')).to.equal(undefined);
  });

  it('carries floorRefused as a field through a client and a gateway, regardless of the message', () => {
    const sent = floorRefusal(9n, 'the counter is 1').with({ message: 'any text' });
    const atGateway = atAddress(errorFromWire(received(errorToWire(sent)), 'h:1'), 'h:1');
    expect(isFloorRefusal(atGateway)).to.equal(true);
    expect(errorToDetail(forCaller(new FinalRefusal(atGateway))).floorRefused).to.equal(true);
  });

  for (const [details, fault] of [
    ['No connection established. Last error: Error: connect ECONNREFUSED 127.0.0.1:1', 'refused'],
    ['SSL routines:ssl3_get_record:wrong version number', 'notTls'],
    ['socket disconnected before secure TLS connection was established', 'notTls'],
    ['read ECONNRESET', 'closed'],
    ['Protocol error (2026-01-01)', 'closed'],
    ['Failed to connect', 'closed'],
    ['connect EHOSTUNREACH', undefined],
  ] as const)
    it(`sets connectionFault to ${fault} when grpc-js reports '${details}'`, () => {
      const error = errorFromWire(received({ code: status.UNAVAILABLE, details, metadata: new Metadata() }), 'h:1');
      expect(atAddress(error, 'h:1').with({ message: 'any text' }).connectionFault).to.equal(fault);
    });

  it('sets no connectionFault when a running server reports that its own connection was refused', () => {
    const sent = new SeqError('UNAVAILABLE', 'store:1: connect ECONNREFUSED', { connectionFault: 'refused' });
    expect(errorFromWire(received(errorToWire(sent)), 'h:1').connectionFault).to.equal(undefined);
  });

  it('round-trips every error code with message, definite, retryAfterMs and redirect', () => {
    for (const code of codes) {
      for (const definite of [true, false]) {
        const sent = new SeqError(code, `why ${code}`, {
          definite,
          retryAfterMs: 250,
          redirect: { id: 'a2', address: '10.0.0.2:7000' },
        });
        const got = errorFromWire(received(errorToWire(sent)), '10.0.0.1:7000');
        expect(got).to.include({
          code,
          message: `why ${code}`,
          definite,
          retryAfterMs: 250,
          endpoint: '10.0.0.1:7000',
        });
        expect(got.redirect).to.deep.equal({ id: 'a2', address: '10.0.0.2:7000' });
      }
    }
  });

  it('leaves retryAfterMs and redirect undefined when they were not set', () => {
    const got = errorFromWire(received(errorToWire(new SeqError('NOT_OWNER', 'nobody'))), 'h:1');
    expect([got.retryAfterMs, got.redirect]).to.deep.equal([undefined, undefined]);
  });

  it('treats every status without an error trailer as indefinite, including UNAVAILABLE', () => {
    for (const code of Object.values(status).filter((value) => typeof value === 'number')) {
      const got = errorFromWire(received({ code, details: '', metadata: new Metadata() }), 'h:1');
      expect(got.definite, status[code]).to.equal(false);
      expect(codes).to.include(got.code);
    }
  });

  it('maps gRPC statuses without an error trailer to error codes', () => {
    const rows: readonly (readonly [status, ErrorCode])[] = [
      [status.UNAVAILABLE, 'UNAVAILABLE'],
      [status.CANCELLED, 'UNAVAILABLE'],
      [status.DEADLINE_EXCEEDED, 'TIMEOUT'],
      [status.RESOURCE_EXHAUSTED, 'RESOURCE_EXHAUSTED'],
      [status.UNIMPLEMENTED, 'PROTOCOL'],
      [status.INTERNAL, 'PROTOCOL'],
      [status.UNKNOWN, 'PROTOCOL'],
    ];
    for (const [code, expected] of rows) {
      const got = errorFromWire(received({ code, details: 'what happened', metadata: new Metadata() }), 'h:1');
      expect([got.code, got.message]).to.deep.equal([expected, 'h:1: what happened']);
    }
  });

  it('maps an INTERNAL status caused by EPIPE to UNAVAILABLE', () => {
    const details = 'Received RST_STREAM with code 2 triggered by internal client error: write EPIPE';
    const got = errorFromWire(received({ code: status.INTERNAL, details, metadata: new Metadata() }), 'h:1');
    expect(got).to.include({ code: 'UNAVAILABLE', definite: false });
  });

  it('sends an unexpected error as INTERNAL without its message', () => {
    const wire = errorToWire(new TypeError('secret of the inside'));
    expect(wire).to.include({ code: status.INTERNAL, details: 'internal error' });
    expect(errorFromWire(received(wire), 'h:1')).to.include({ code: 'PROTOCOL', definite: false });
  });

  it('returns an indefinite PROTOCOL error for an undecodable error trailer', () => {
    const wire = errorToWire(new SeqError('CLOSED', 'closed'));
    wire.metadata.set('seqsvr-error-bin', Buffer.from([0xff, 0xff, 0xff]));
    expect(errorFromWire(received(wire), 'h:1')).to.include({ code: 'PROTOCOL', definite: false });
  });

  it('maps an unknown error code to PROTOCOL', () => {
    const detail = { ...errorToDetail(new SeqError('CLOSED', 'why')), code: 'FROM_THE_FUTURE' };
    expect(errorFromDetail(detail)).to.include({
      code: 'PROTOCOL',
      message: "unknown error code 'FROM_THE_FUTURE': why",
    });
    expect(errorFromDetail({ ...detail, code: 'toString' }).code).to.equal('PROTOCOL');
  });

  it('includes routingVersion in the error detail only when one is given', () => {
    const error = new SeqError('NOT_OWNER', 'why');
    expect(errorToDetail(error, { generation: 7, value: 3 }).routingVersion).to.deep.equal({
      generation: 7n,
      value: 3n,
    });
    expect(errorToDetail(error).routingVersion).to.equal(undefined);
  });
});

/** As grpc-js hands it to the caller. */
function received(wire: WireError): ServiceError {
  return Object.assign(new Error(`${wire.code} ${wire.details}`), wire);
}
