import { systemClock } from '../../../src/base/clock.ts';
import { SeqError } from '../../../src/base/errors.ts';
import {
  type GetRouteRequest,
  type GetRouteResponse,
  RouteServiceService,
} from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { GrpcServer } from '../../../src/rpc/server/server.ts';
import { type CallContext, Handlers } from '../../../src/rpc/server/service.ts';

export type Answer = (request: GetRouteRequest, context: CallContext) => GetRouteResponse | Promise<GetRouteResponse>;

/** A real server on loopback with one method, which `answer` answers. Port 0: any. */
export function startServer(
  answer: Answer,
  options: { address?: string; onBug?: (error: unknown) => void } = {},
): Promise<GrpcServer> {
  const handlers = new Handlers({ clock: systemClock, onBug: options.onBug ?? (() => undefined) });
  const implementation = { getRoute: handlers.unary<GetRouteRequest, GetRouteResponse>(answer) };
  return GrpcServer.start({
    address: options.address ?? '127.0.0.1:0',
    services: [{ definition: RouteServiceService, implementation }],
    clock: systemClock,
  });
}

/** The error of a call that must fail. */
export async function errorOf(call: Promise<unknown>): Promise<SeqError> {
  const outcome = await call.then(
    (value) => new Error(`it should have failed, and answered ${String(value)}`),
    (error: unknown) => error,
  );
  if (SeqError.is(outcome)) return outcome;
  throw outcome;
}
