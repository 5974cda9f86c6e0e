import { optional, SeqError } from '../base/errors.ts';

/** Whatever else an error says about the node behind the gateway, the caller would take it to mean the gateway. */
export function forCaller(error: SeqError): SeqError {
  const { code, message, definite, retryAfterMs, floorRefused } = error;
  const options = { definite, ...optional('retryAfterMs', retryAfterMs), ...optional('floorRefused', floorRefused) };
  if (code === 'CLOSED') return new SeqError('UNAVAILABLE', 'this node is closing', options);
  return new SeqError(code, message, options);
}

export function callerLeftError(): SeqError {
  return new SeqError('ABORTED', 'the client disconnected', { definite: true });
}
