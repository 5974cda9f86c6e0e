import {
  type Attributes,
  type Context,
  context,
  ProxyTracer,
  ROOT_CONTEXT,
  type Span as SdkSpan,
  type SpanContext,
  SpanKind,
  SpanStatusCode,
  trace,
  TraceFlags,
  type Tracer,
} from '@opentelemetry/api';
import { messageOf, SeqError } from './errors.ts';

/** Version, trace id, span id and flags (W3C Trace Context). Later versions may append fields. */
const TRACEPARENT = /^(?!ff)[0-9a-f]{2}-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})(?:$|-)/;

/** True once a registered SDK has been found. */
let isTraced = false;
/** `undefined` after the first SDK failure has been reported. */
let failureListener: ((error: unknown) => void) | undefined = (error) =>
  process.emitWarning(`the OpenTelemetry SDK threw, so spans may be missing: ${messageOf(error)}`, 'SeqsvrTracing');

export interface SpanOptions {
  readonly kind?: 'client' | 'server';
  readonly attributes?: Attributes;
}

/**
 * Creates spans if the application or operator has registered an OpenTelemetry SDK. No other file uses that API.
 *
 * Without an SDK there is no Tracing instance. Components call find() once at construction, never per call. Only
 * sampled traces get spans. The SDK is third-party code, so its exceptions are caught: they lose a span but never fail
 * the traced work.
 */
export class Tracing {
  readonly #tracer: Tracer;

  private constructor(tracer: Tracer) {
    this.#tracer = tracer;
  }

  /** Returns `undefined` if no SDK is registered. */
  static find(): Tracing | undefined {
    const tracer = trySdk(() => trace.getTracer('seqsvr'));
    // The API returns a ProxyTracer until an SDK is registered.
    if (tracer === undefined || tracer instanceof ProxyTracer) return undefined;
    isTraced = true;
    return new Tracing(tracer);
  }

  /** Returns the active span if it is sampled. Each call creates a new wrapper. */
  active(): Span | undefined {
    return trySdk(() => {
      const span = trace.getSpan(context.active());
      return span !== undefined && isSampled(span.spanContext()) ? new Span(span) : undefined;
    });
  }

  /** Starts a child of the active span. Returns `undefined` if no span is active. */
  child(name: string, options: SpanOptions = {}): Span | undefined {
    const parent = this.active();
    return parent === undefined ? undefined : this.start(name, parent, options);
  }

  /** Starts a span. Without a parent it starts a new trace, subject to the SDK's sampler. */
  start(name: string, parent: Span | undefined, options: SpanOptions = {}): Span | undefined {
    return this.#start(name, parent === undefined ? ROOT_CONTEXT : parent.in(ROOT_CONTEXT), options);
  }

  /** Starts the server span of an incoming call. Returns `undefined` if `traceparent` is invalid or not sampled. */
  startServerSpan(name: string, traceparent: string, attributes: Attributes = {}): Span | undefined {
    const [, traceId, spanId, flags] = TRACEPARENT.exec(traceparent) ?? [];
    if (traceId === undefined || spanId === undefined || flags === undefined) return undefined;
    const caller: SpanContext = { traceId, spanId, traceFlags: Number.parseInt(flags, 16), isRemote: true };
    return isSampled(caller)
      ? this.#start(name, trace.setSpanContext(ROOT_CONTEXT, caller), { kind: 'server', attributes })
      : undefined;
  }

  #start(name: string, parent: Context, { kind, attributes = {} }: SpanOptions): Span | undefined {
    const sdkOptions = {
      kind: kind === undefined ? SpanKind.INTERNAL : SpanKind[kind === 'client' ? 'CLIENT' : 'SERVER'],
      attributes,
    };
    return trySdk(() => {
      const span = this.#tracer.startSpan(name, sdkOptions, parent);
      return span.isRecording() ? new Span(span) : undefined;
    });
  }

  /** Runs `work` and its asynchronous continuations with `span` active, or with no active span if it is undefined. */
  within<Value>(span: Span | undefined, work: () => Value): Value {
    return inContext(() => (span === undefined ? ROOT_CONTEXT : span.in(context.active())), work);
  }

  /** Runs `work` with `span` active, then ends the span with the outcome. */
  async during<Value>(span: Span | undefined, work: () => Promise<Value>): Promise<Value> {
    try {
      const value = await this.within(span, work);
      span?.end();
      return value;
    } catch (error) {
      span?.fail(error instanceof SeqError ? error.code : 'INTERNAL');
      throw error;
    }
  }
}

/** Wraps an SDK span. Its methods never throw. */
export class Span {
  readonly #span: SdkSpan;
  readonly #context: SpanContext;

  /** Propagates exceptions from the SDK. */
  constructor(span: SdkSpan) {
    this.#span = span;
    this.#context = span.spanContext();
  }

  /** The header value that propagates this trace to another process. */
  get traceparent(): string {
    const { traceId, spanId, traceFlags } = this.#context;
    return `00-${traceId}-${spanId}-${(traceFlags & 0xff).toString(16).padStart(2, '0')}`;
  }

  /** Returns `outer` with this span as the active span. */
  in(outer: Context): Context {
    return trace.setSpan(outer, this.#span);
  }

  set(attributes: Attributes): void {
    trySdk(() => this.#span.setAttributes(attributes));
  }

  /** Adds a span link from this span to `other`. */
  link(other: Span): void {
    trySdk(() => this.#span.addLink({ context: other.#context }));
  }

  end(): void {
    trySdk(() => this.#span.end());
  }

  /** Ends the span as failed. Only the code is recorded, because an error message may contain a uid. */
  fail(code: string): void {
    trySdk(() => this.#span.setAttribute('error.type', code).setStatus({ code: SpanStatusCode.ERROR, message: code }));
    this.end();
  }
}

/**
 * Wraps a deferred callback so that it runs with no active span. Otherwise a periodic timer that is re-armed during a
 * traced call would stay in that call's trace forever.
 */
export function withoutContext(fire: () => void): () => void {
  return isTraced ? () => inContext(() => ROOT_CONTEXT, fire) : fire;
}

/** Sets the listener for the next SDK exception; later ones are ignored. The default emits a process warning. */
export function onTracingFailure(listener: (error: unknown) => void): void {
  failureListener = listener;
}

/** Returns `undefined` if the SDK throws. */
function trySdk<Value>(call: () => Value): Value | undefined {
  try {
    return call();
  } catch (error) {
    const listener = failureListener;
    failureListener = undefined;
    listener?.(error);
    return undefined;
  }
}

/** Runs `work` exactly once, in the given context unless the SDK fails. Propagates exceptions from `work`. */
function inContext<Value>(contextOf: () => Context, work: () => Value): Value {
  const captured: { outcome?: () => Value } = {};
  trySdk(() => context.with(contextOf(), () => void (captured.outcome = outcomeOf(work))));
  return (captured.outcome ?? outcomeOf(work))();
}

/** Captures the result or exception of `work`, so that it can be returned or rethrown outside the SDK. */
function outcomeOf<Value>(work: () => Value): () => Value {
  try {
    const value = work();
    return () => value;
  } catch (error) {
    return () => {
      throw error;
    };
  }
}

function isSampled({ traceFlags }: SpanContext): boolean {
  return (traceFlags & TraceFlags.SAMPLED) !== 0;
}
