import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.js';
import { type LogLevel, LogThreshold } from '../../../src/telemetry/log-level.js';
import { createLog, eventLogger } from '../../../src/telemetry/log.js';
import { VirtualClock } from '../../harness/virtual-clock.js';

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

  it('writes one line for each event: level, time, node, component, event, its fields, and a sentence', () => {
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

  it('keeps every digit of a bigint, however deep', () => {
    const { lines, log } = logInto();
    log.write('info', 'x', { list: [{ seq: 2n ** 63n - 1n }] });
    expect(lines[0]).to.include('"list":[{"seq":"9223372036854775807"}]');
  });

  it('has epochs as text, as all other JSON of the program', () => {
    const { lines, log } = logInto();
    log.write('info', 'x', { epoch: 7, section: 7 });
    expect(lines[0]).to.include('"epoch":"7","section":7');
  });

  it('drops what is below its level, event type by event type', () => {
    const { lines, log } = logInto();
    const observe = eventLogger<Event>(log, { leaseRenewed: 'debug' });
    observe({ type: 'leaseRenewed', leftMs: 1 });
    observe({ type: 'maxSeqRaised', maxSeq: 1n });
    expect(lines.map((line) => JSON.parse(line).event)).to.deep.equal(['maxSeqRaised']);
  });

  it('says of each line which component wrote it, and once', () => {
    const { lines, log } = logInto();
    log.write('info', 'x');
    log.component('store').component('arbiter').write('info', 'x');
    expect(lines.map((line) => [...line.matchAll(/"component":"(\w+)"/g)].map(([, name]) => name))).to.deep.equal([
      ['process'],
      ['arbiter'],
    ]);
  });

  it('writes what its threshold lets through at that moment, in every component that there is', () => {
    const { lines, log, threshold } = logInto();
    const store = log.component('store');
    threshold.set('debug');
    store.write('debug', 'one');
    threshold.set('error');
    store.write('warn', 'two');
    log.write('fatal', 'three');
    expect(lines.map((line) => JSON.parse(line).event)).to.deep.equal(['one', 'three']);
  });

  it('tells code and cause of an expected error, and the stack of a bug', () => {
    const { lines, log } = logInto();
    log.write('warn', 'x', { error: new SeqError('TIMEOUT', 'late', { cause: new TypeError('why') }) });
    const { error } = JSON.parse(lines[0] ?? '');
    expect([error.code, error.message, error.stack]).to.deep.equal(['TIMEOUT', 'late', undefined]);
    expect(error.cause.stack).to.include('TypeError: why');
  });

  it('ends on a value that contains itself', () => {
    const { lines, log } = logInto();
    const loop: Record<string, unknown> = {};
    loop['self'] = loop;
    log.write('info', 'x', { loop });
    expect(lines).to.have.length(1);
  });
});
