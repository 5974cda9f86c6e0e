import { type Mutant, mutant } from './mutant.js';

/** Seeded bugs in src/base. */
export const BASE_MUTANTS: readonly Mutant[] = [
  mutant('timer-over-at-once', {
    rule: 'a wait of months is one: a timer of Node is over at once past 24.8 days',
    file: 'base/clock.ts',
    from: 'if (delayMs > TIMER_MAX_MS)',
    to: 'if (false)',
    test: ['base/clock.test.ts', "does not fire early for delays above the 2^31-1 ms limit of Node's timers"],
  }),
  mutant('interrupted-clock-reading-counts', {
    rule: 'a clock reading that was interrupted is repeated',
    file: 'base/clock.ts',
    from: 'attempt < READING_ATTEMPTS_MAX',
    to: 'false',
    test: ['base/uptime.test.ts', 'sees no clock jump wherever a pause interrupts a reading'],
  }),
  mutant('uptime-fallback-starts-over', {
    rule: 'the fallback for the uptime continues from the last value',
    file: 'base/clock.ts',
    from: 'last.uptimeMs - last.monoMs',
    to: '0',
    test: [
      'base/uptime.test.ts',
      'continues from the last uptime when it becomes unreadable, and still detects a suspend',
    ],
  }),
  mutant('http-address-of-a-proxy', {
    rule: 'the host of a whole address counts before the header (DNS rebinding)',
    file: 'base/request-target.ts',
    from: 'return { host, path',
    to: 'return { host: headers.host, path',
    test: ['gateway/http/server.test.ts', 'accepts an absolute URL as target, and prefers its host to the Host header'],
  }),
  mutant('http-turn-without-end', {
    rule: 'a turn of the event loop begins so many requests, and no more',
    file: 'base/scheduler.ts',
    from: 'this.#waitingCount > 0 && this.#charge()',
    to: 'this.#waitingCount > 0',
    test: ['base/scheduler.test.ts', 'admits tasksPerTurn callers immediately'],
  }),
  mutant('timers-belong-to-a-trace', {
    rule: 'a loop whose timer is set anew while a traced call runs does not belong to that call',
    file: 'base/tracing.ts',
    from: 'return isTraced ? () => inContext(() => ROOT_CONTEXT, fire) : fire;',
    to: 'return fire;',
    test: ['base/tracing.test.ts', 'keeps the span active across await, but not in timer callbacks'],
  }),
  mutant('tracing-harms', {
    rule: 'what an OpenTelemetry SDK throws costs a span, and never the work',
    file: 'base/tracing.ts',
    from: 'listener?.(error);',
    to: 'throw error;',
    test: ['base/tracing.test.ts', 'runs the traced work once and reports only the first failure when'],
  }),
  mutant('unsampled-is-traced', {
    rule: 'a caller whose trace is not sampled costs a server no span',
    file: 'base/tracing.ts',
    from: 'return isSampled(caller) ?',
    to: 'return true ?',
    test: ['base/tracing.test.ts', 'the sampled flag unset'],
  }),
];
