import type { ServiceDefinition, UntypedServiceImplementation } from '@grpc/grpc-js';

/** What a handler may ask about the call it serves. */
export interface CallContext {
  /** Moment on the Clock's monotonic axis after which nobody waits for the answer; at most DEADLINE_MAX_MS away. */
  readonly deadlineMs: number;
  /** True once the caller has gone away. */
  isCancelled(): boolean;
  /** Whose share it uses up. Undefined: nobody's (payer.ts). */
  readonly payer?: string | undefined;
}

export interface Service {
  readonly definition: ServiceDefinition;
  readonly implementation: UntypedServiceImplementation;
}
