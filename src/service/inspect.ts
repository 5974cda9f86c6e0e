import { invalid } from '../base/errors.ts';
import { parseUid, type Uid } from '../model/ids.ts';
import { parseKey } from '../model/keys.ts';
import {
  type ExplainCounterRequest,
  type ExplainCounterResponse,
  type ExplainedReservation,
  InspectServiceService,
  type SampleCallsRequest,
  type SampleCallsResponse,
} from '../rpc/gen/seqsvr/v1/inspect.ts';
import type { CallContext, Handlers, Service } from '../rpc/server/service.ts';
import type { CallSampler } from './call-sampler.ts';

/** See ExplainCounterRequest. */
export interface ExplainRequest {
  readonly name: Uid | string;
  readonly isPastOnly: boolean;
}

/** What differs between an AllocSvr and a gateway. Any function may throw a SeqError. */
interface Inspected {
  readonly sampler: () => CallSampler;
  readonly isGateway: () => boolean;
  /** Returns the explanation with all names. */
  readonly explain: (request: ExplainRequest, context: CallContext) => ExplainCounterResponse;
}

/** Serves InspectService, and hides the names from callers that may not see them. */
export function inspectService({ sampler, isGateway, explain }: Inspected, handlers: Handlers): Service {
  const explainCounter = handlers.unary<ExplainCounterRequest, ExplainCounterResponse>((request, context) => {
    const { counter, isPastOnly = false } = request;
    if (counter === undefined) throw invalid('a request must have a uid or a key, got neither');
    const name = counter.$case === 'key' ? parseKey(counter.value) : parseUid(counter.value);
    const answer = explain({ name, isPastOnly }, context);
    if (context.isAdmin === true) return answer;
    const { reservation, overdue, slow } = answer;
    return {
      ...answer,
      reservation: reservation && withoutNames(reservation),
      overdue: overdue.map(withoutNames),
      slow: slow && withoutNames(slow),
    };
  });
  const sampleCalls = handlers.unary<SampleCallsRequest, SampleCallsResponse>(async ({ forMs, counter }, call) => ({
    node: sampler().node,
    isGateway: isGateway(),
    counters: await sampler().sample(forMs, { only: counter?.value, isCancelled: () => call.isCancelled() }),
  }));
  return { definition: InspectServiceService, implementation: { explainCounter, sampleCalls } };
}

function withoutNames(reservation: ExplainedReservation): ExplainedReservation {
  const { seq, ageMs, settledAfterMs, isCancelled, endedAgoMs } = reservation;
  return { seq, ageMs, settledAfterMs, isCancelled, endedAgoMs };
}
