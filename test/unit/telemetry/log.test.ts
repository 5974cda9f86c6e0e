import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { type LogLevel, LogThreshold } from '../../../src/telemetry/log-level.ts';
import { createLog, eventLogger } from '../../../src/telemetry/log.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

type Event =
  | { readonly type: 'maxSeqRaised'; readonly maxSeq: bigint }
  | { readonly type: 'leaseRenewed'; readonly leftMs: number };

describe('log', () => {
  function logInto(level: LogLevel = 'info') {
    const lines: string[] = [];
    const threshold = new LogThreshold({ level, clock: new VirtualClock() });
    return {
      lines,
      threshold,
      log: createLog({ node: 'alloc-1', threshold, sink: { write: (line) => void lines.push(line) } }),
    };
  }

  it('writes one JSON line per event, with level, time, node, component, event, fields and msg', () => {
    const { lines, log } = logInto();
    eventLogger<Event>(log.component('alloc'))({ type: 'maxSeqRaised', maxSeq: 5n });
    expect(lines).to.have.length(1);
    const { time, ...line } = JSON.parse(lines[0] ?? '');
    expect(time).to.match(/^\d{4}-\d\d-\d\dT/);
    expect(line).to.deep.equal({
      level: 'info',
      node: 'alloc-1',
      component: 'alloc',
      event: 'maxSeqRaised',
      maxSeq: '5',
      msg: 'max seq raised',
    });
  });

  it('writes a nested bigint as a string with all its digits', () => {
    const { lines, log } = logInto();
    log.write('info', 'x', { list: [{ seq: 2n ** 63n - 1n }] });
    expect(lines[0]).to.include('"list":[{"seq":"9223372036854775807"}]');
  });

  it('writes an epoch as a string', () => {
    const { lines, log } = logInto();
    log.write('info', 'x', { epoch: 7, section: 7 });
    expect(lines[0]).to.include('"epoch":"7","section":7');
  });

  it('eventLogger drops event types whose level is below the threshold', () => {
    const { lines, log } = logInto();
    const observe = eventLogger<Event>(log, { leaseRenewed: 'debug' });
    observe({ type: 'leaseRenewed', leftMs: 1 });
    observe({ type: 'maxSeqRaised', maxSeq: 1n });
    expect(lines.map((line) => JSON.parse(line).event)).to.deep.equal(['maxSeqRaised']);
  });

  it("writes one component field per line: the innermost component, or 'process'", () => {
    const { lines, log } = logInto();
    log.write('info', 'x');
    log.component('store').component('arbiter').write('info', 'x');
    expect(lines.map((line) => [...line.matchAll(/"component":"(\w+)"/g)].map(([, name]) => name))).to.deep.equal([
      ['process'],
      ['arbiter'],
    ]);
  });

  it('applies a threshold change immediately to existing component loggers', () => {
    const { lines, log, threshold } = logInto();
    const store = log.component('store');
    threshold.set('debug');
    store.write('debug', 'one');
    threshold.set('error');
    store.write('warn', 'two');
    log.write('fatal', 'three');
    expect(lines.map((line) => JSON.parse(line).event)).to.deep.equal(['one', 'three']);
  });

  it('logs the code and cause of a SeqError, and a stack only for other errors', () => {
    const { lines, log } = logInto();
    log.write('warn', 'x', { error: new SeqError('TIMEOUT', 'late', { cause: new TypeError('why') }) });
    const { error } = JSON.parse(lines[0] ?? '');
    expect([error.code, error.message, error.stack]).to.deep.equal(['TIMEOUT', 'late', undefined]);
    expect(error.cause.stack).to.include('TypeError: why');
  });

  it('writes one line for a value with a circular reference', () => {
    const { lines, log } = logInto();
    const loop: Record<string, unknown> = {};
    loop['self'] = loop;
    log.write('info', 'x', { loop });
    expect(lines).to.have.length(1);
  });
});
