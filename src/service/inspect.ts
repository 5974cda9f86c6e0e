import { invalid } from '../base/errors.js';
import { parseUid, type Uid } from '../model/ids.js';
import { parseKey } from '../model/keys.js';
import {
  type ExplainCounterRequest,
  type ExplainCounterResponse,
  type ExplainedReservation,
  InspectServiceService,
  type SampleCallsRequest,
  type SampleCallsResponse,
} from '../rpc/gen/seqsvr/v1/inspect.js';
import type { CallContext, Handlers, Service } from '../rpc/server/service.js';
import type { CallSampler } from './call-sampler.js';

/** What differs between an AllocSvr and a gateway. Any function may throw a SeqError. */
interface Inspected {
  readonly sampler: () => CallSampler;
  readonly isGateway: () => boolean;
  /** Returns the explanation with all names. */
  readonly explain: (counter: Uid | string, context: CallContext) => ExplainCounterResponse;
}

/** Serves InspectService, and hides the names from callers that may not see them. */
export function inspectService({ sampler, isGateway, explain }: Inspected, handlers: Handlers): Service {
  const explainCounter = handlers.unary<ExplainCounterRequest, ExplainCounterResponse>(({ counter }, context) => {
    if (counter === undefined) throw invalid('a request must have a uid or a key, got neither');
    const answer = explain(counter.$case === 'key' ? parseKey(counter.value) : parseUid(counter.value), context);
    if (context.isAdmin === true) return answer;
    const { reservation, overdue } = answer;
    return { ...answer, reservation: reservation && withoutNames(reservation), overdue: overdue.map(withoutNames) };
  });
  const sampleCalls = handlers.unary<SampleCallsRequest, SampleCallsResponse>(async ({ forMs, counter }) => ({
    node: sampler().node,
    isGateway: isGateway(),
    counters: await sampler().sample(forMs, counter?.value),
  }));
  return { definition: InspectServiceService, implementation: { explainCounter, sampleCalls } };
}

function withoutNames({ seq, ageMs, settledAfterMs }: ExplainedReservation): ExplainedReservation {
  return { seq, ageMs, settledAfterMs };
}
