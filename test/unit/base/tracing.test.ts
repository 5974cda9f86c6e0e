import {
  type Context,
  context,
  type ContextManager,
  ROOT_CONTEXT,
  type Span as SdkSpan,
  trace,
} from '@opentelemetry/api';
import {
  AlwaysOnSampler,
  InMemorySpanExporter,
  NodeTracerProvider,
  SimpleSpanProcessor,
} from '@opentelemetry/sdk-trace-node';
import { expect } from 'chai';
import { every, systemClock } from '../../../src/base/clock.ts';
import { withoutContext, onTracingFailure, Tracing } from '../../../src/base/tracing.ts';
import { untilTrue } from '../../harness/until.ts';

const TRACE = '0af7651916cd43dd8448eb211c80319c';
const SPAN = 'b7ad6b7169203331';

describe('base/tracing', () => {
  it('returns undefined from Tracing.find() without an OpenTelemetry SDK', () => {
    expect(Tracing.find()).to.equal(undefined);
  });

  describe('with an SDK', () => {
    const exporter = new InMemorySpanExporter();
    let tracing: Tracing;
    before(() => {
      new NodeTracerProvider({
        sampler: new AlwaysOnSampler(),
        spanProcessors: [new SimpleSpanProcessor(exporter)],
      }).register();
      tracing = Tracing.find() as Tracing;
    });
    after(() => {
      trace.disable();
      context.disable();
    });

    it('continues the trace of an incoming traceparent, and propagates its own span id', () => {
      const span = tracing.startServerSpan('served', `00-${TRACE}-${SPAN}-01`);
      span?.end();
      const served = exporter.getFinishedSpans().at(-1);
      expect(served?.parentSpanContext?.spanId).to.equal(SPAN);
      expect(served?.spanContext().traceId).to.equal(TRACE);
      expect(span?.traceparent).to.equal(`00-${TRACE}-${served?.spanContext().spanId}-01`);
    });

    for (const { title, traceparent, isTaken } of [
      { title: 'the sampled flag unset', traceparent: `00-${TRACE}-${SPAN}-00`, isTaken: false },
      { title: 'an additional unknown flag', traceparent: `00-${TRACE}-${SPAN}-03`, isTaken: true },
      { title: 'a later version and extra fields', traceparent: `01-${TRACE}-${SPAN}-01-what`, isTaken: true },
      { title: 'the invalid version ff', traceparent: `ff-${TRACE}-${SPAN}-01`, isTaken: false },
      { title: 'an all-zero trace id', traceparent: `00-${'0'.repeat(32)}-${SPAN}-01`, isTaken: false },
      { title: 'an all-zero span id', traceparent: `00-${TRACE}-${'0'.repeat(16)}-01`, isTaken: false },
      { title: 'uppercase hex digits', traceparent: `00-${TRACE.toUpperCase()}-${SPAN}-01`, isTaken: false },
      { title: '60,000 arbitrary characters', traceparent: 'x'.repeat(60_000), isTaken: false },
      { title: 'no content', traceparent: '', isTaken: false },
    ]) {
      it(`startServerSpan() returns ${isTaken ? 'a span' : 'undefined'} for a traceparent with ${title}`, () => {
        expect(tracing.startServerSpan('served', traceparent) !== undefined).to.equal(isTaken);
      });
    }

    it('keeps the span active across await, but not in timer callbacks', async () => {
      const span = tracing.start('call', undefined);
      const seen: unknown[] = [];
      await tracing.during(span, async () => {
        const stop = every(systemClock, 1, () => {
          seen.push(tracing.active());
          if (seen.length === 2) stop();
        });
        await new Promise<void>((resolve) => systemClock.after(1, resolve));
        expect(tracing.active()?.traceparent).to.equal(span?.traceparent);
      });
      await untilTrue(() => seen.length >= 2);
      expect(seen).to.deep.equal([undefined, undefined]);
    });
  });

  describe('with an SDK that throws', () => {
    /** The call that throws now. */
    let breaking = '';
    const told: unknown[] = [];
    const step = <Value>(name: string, value: Value): Value => {
      if (name === breaking) throw new Error(name);
      return value;
    };
    const span: SdkSpan = {
      spanContext: () => step('spanContext', { traceId: TRACE, spanId: SPAN, traceFlags: 1 }),
      isRecording: () => step('isRecording', true),
      setAttribute: () => step('setAttribute', span),
      setAttributes: () => step('setAttributes', span),
      setStatus: () => step('setStatus', span),
      addLink: () => step('addLink', span),
      addLinks: () => span,
      updateName: () => span,
      addEvent: () => span,
      recordException: () => undefined,
      end: () => step('end', undefined),
    };
    const contexts: ContextManager = {
      active: () => step('active', trace.setSpan(ROOT_CONTEXT, span)),
      with: (_: Context, work, self, ...given) => {
        step('with', undefined);
        const value = work.call(self as ThisParameterType<typeof work>, ...given);
        return step('afterWith', value);
      },
      bind: (_, target) => target,
      enable: () => contexts,
      disable: () => contexts,
    };
    let tracing: Tracing;
    before(() => {
      trace.setGlobalTracerProvider({
        getTracer: () =>
          step('getTracer', { startSpan: () => step('startSpan', span), startActiveSpan: () => undefined as never }),
      });
      context.setGlobalContextManager(contexts);
      tracing = Tracing.find() as Tracing;
    });
    beforeEach(() => {
      told.length = 0;
      onTracingFailure((error) => told.push(error));
    });
    afterEach(() => {
      breaking = '';
    });
    after(() => {
      trace.disable();
      context.disable();
    });

    /** All that a part of the program does with spans, twice. */
    async function work(): Promise<readonly string[]> {
      const done: string[] = [];
      for (const name of ['first', 'second']) {
        Tracing.find();
        const served = tracing.startServerSpan(name, `00-${TRACE}-${SPAN}-01`);
        served?.set({ name });
        served?.link(served);
        const child = tracing.child(name);
        done.push(await tracing.during(child, async () => name));
        await tracing
          .during(tracing.start(name, served), () => Promise.reject(new Error(`${name} fails`)))
          .catch(({ message }) => done.push(message));
        withoutContext(() => void done.push(`${name} later`))();
      }
      return done;
    }
    const DONE = ['first', 'first fails', 'first later', 'second', 'second fails', 'second later'];

    it('completes the traced work and reports no failure while no SDK call throws', async () => {
      expect(await work()).to.deep.equal(DONE);
      expect(told).to.deep.equal([]);
    });

    const calls =
      'getTracer startSpan isRecording spanContext setAttribute ' +
      'setAttributes setStatus addLink end active with afterWith';
    for (const name of calls.split(' ')) {
      it(`runs the traced work once and reports only the first failure when ${name}() throws`, async () => {
        breaking = name;
        expect(await work()).to.deep.equal(DONE);
        expect(told.map(String)).to.deep.equal([`Error: ${name}`]);
      });
    }
  });
});
