import { expect } from 'chai';
import { DURATION_BUCKETS } from '../../../src/base/histogram.ts';
import { Metrics } from '../../../src/telemetry/metrics.ts';
import { readPage } from '../../harness/interfaces/metrics-page.ts';

describe('Metrics', () => {
  const make = (hasProcess = false): Metrics => new Metrics({ version: '1.2.3', hasProcess });

  it('exports seqsvr_build_info with the program and Node versions', async () => {
    const shown = readPage(await make().render()).get('seqsvr_build_info');
    expect([...(shown?.samples ?? [])]).to.deep.equal([
      [`seqsvr_build_info{version="1.2.3",node="${process.version}"}`, 1],
    ]);
  });

  it('keeps a separate registry per instance', async () => {
    const [one, other] = [make(), make()];
    one.counter('x_total', 'x').add(2);
    other.counter('x_total', 'x').add(3);
    expect(await one.render()).to.include('x_total 2\n');
    expect(await other.render()).to.include('x_total 3\n');
  });

  it('calls the callbacks of counterOf and gauge on each render', async () => {
    let count = 5;
    const metrics = make();
    metrics.counterOf('x_total', 'x', () => count);
    metrics.gauge('y', 'y', () => -count);
    expect(await metrics.render())
      .to.include('x_total 5\n')
      .and.include('y -5\n');
    count = 7;
    expect(await metrics.render())
      .to.include('x_total 7\n')
      .and.include('y -7\n');
  });

  it('render reads at most 4 metrics per event loop turn, so that it does not block requests', async () => {
    const metrics = make();
    let [turn, isRendered] = [0, false];
    const readIn: number[] = [];
    for (let index = 0; index < 30; index++) metrics.gauge(`x_${index}`, 'x', () => readIn.push(turn));
    const next = (): void => {
      turn += 1;
      if (!isRendered) setImmediate(next);
    };
    setImmediate(next);
    const page = readPage(await metrics.render());
    isRendered = true;
    expect(page.size).to.equal(31);
    for (const each of new Set(readIn)) expect(readIn.filter((one) => one === each).length).to.be.at.most(4);
  });

  it('counterBy exports 0 for label values that were never counted', async () => {
    const metrics = make();
    metrics.counterBy('x_total', 'x', { label: 'result', values: ['ok', 'failed'] }).add('ok', 3);
    expect(await metrics.render())
      .to.include('x_total{result="ok"} 3\n')
      .and.include('x_total{result="failed"} 0\n');
  });

  it('has buckets from 50 us to 6.5 s', () => {
    expect(DURATION_BUCKETS[0]).to.equal(0.00005);
    expect(DURATION_BUCKETS.at(-1)).to.be.closeTo(6.5536, 1e-9);
  });

  it('exports process and Node metrics with hasProcess, with _total only on counters', async () => {
    const shown = readPage(await make(true).render());
    expect([...shown.keys()]).to.include.members([
      'process_cpu_seconds_total',
      'process_resident_memory_bytes',
      'nodejs_eventloop_lag_p99_seconds',
    ]);
    for (const [name, { type }] of shown) expect(name.endsWith('_total'), name).to.equal(type === 'counter');
  });
});
