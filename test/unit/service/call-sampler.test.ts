import { expect } from 'chai';
import { refusalOf, type SeqError } from '../../../src/base/errors.ts';
import { mergeSamples, rowsOf } from '../../../src/cli/seq/busiest.ts';
import { CallSampler } from '../../../src/service/call-sampler.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

const NEXT = { type: 'next', count: 5 } as const;

describe('CallSampler', () => {
  const clock = new VirtualClock();

  async function sampleOf(node: string, calls: (sampler: CallSampler) => void, only?: string) {
    const sampler = new CallSampler({ clock, node });
    const counters = sampler.sample(1_000, { only, isCancelled: () => false });
    calls(sampler);
    await clock.elapse(1_000);
    expect(sampler.isActive).to.equal(false);
    return { node, isGateway: false, counters: await counters };
  }

  it('counts calls, numbers and plain numbers, and joins the connections of a caller', async () => {
    const sample = await sampleOf('alloc', (sampler) => {
      sampler.note(['inbox'], NEXT, { host: '10.0.0.1', port: 2 });
      sampler.note(['inbox'], NEXT, { host: '10.0.0.1', port: 2 });
      sampler.note(['inbox'], NEXT, { host: '10.0.0.1', port: 1 });
      sampler.note(['inbox', 7n], { type: 'reserve' }, { host: '10.0.0.1', port: 2 });
      sampler.note(['inbox'], { type: 'settle' }, { host: '10.0.0.2', port: 1 });
    });
    expect(mergeSamples([sample]).counters).to.deep.equal([
      {
        key: 'inbox',
        calls: 5,
        numbers: 16,
        plainNumbers: 15,
        settles: 1,
        callers: [
          { caller: '10.0.0.1:2', calls: 4, numbers: 16, plainNumbers: 15, settles: 0 },
          { caller: '10.0.0.2:1', calls: 1, numbers: 0, plainNumbers: 0, settles: 1 },
        ],
      },
      {
        uid: 7n,
        calls: 1,
        numbers: 1,
        plainNumbers: 0,
        settles: 0,
        callers: [{ caller: '10.0.0.1:2', calls: 1, numbers: 1, plainNumbers: 0, settles: 0 }],
      },
    ]);
  });

  it('does not blame a writer for the plain numbers of another process on its host', async () => {
    const sample = await sampleOf('alloc', (sampler) => {
      sampler.note(['inbox'], NEXT, { host: 'host', port: 1 });
      for (let at = 0; at < 9; at++) sampler.note(['inbox'], { type: 'reserve' }, { host: 'host', port: 2 });
    });
    const rows = rowsOf(mergeSamples([sample]).counters[0]!, 3);
    expect(rows.map(({ caller, plainNumbers }) => `${caller} ${plainNumbers}`)).to.deep.equal(['host:2 0', 'host:1 5']);
  });

  it("shows the port that makes most of a host's calls, also across nodes", async () => {
    const callsFrom = (ports: number[]) => (sampler: CallSampler) => {
      for (const port of ports) sampler.note(['inbox'], NEXT, { host: 'host', port });
    };
    const samples = [await sampleOf('one', callsFrom([1, 2, 2, 2, 3])), await sampleOf('other', callsFrom([4]))];
    expect(mergeSamples(samples).counters[0]!.callers.map(({ caller }) => caller)).to.deep.equal(['host:2']);
  });

  it('finds a hot key among 100,000 others, and returns few of them', async () => {
    const { counters } = await sampleOf('alloc', (sampler) => {
      for (let at = 0; at < 100_000; at++)
        sampler.note(at % 100 === 0 ? ['hot'] : [`user/${at}`], NEXT, { host: 'host', port: 1 });
    });
    expect(counters).to.have.length(100);
    expect([counters[0]?.counter?.value, counters[0]?.callers[0]?.callCount]).to.deep.equal(['hot', 1_000]);
  });

  it('can be limited to one counter, whose rare caller it then keeps among hundreds', async () => {
    const calls = (sampler: CallSampler) => {
      for (let at = 0; at < 500; at++)
        sampler.note(['inbox', 'other'], { type: 'stable' }, { host: `host-${at}`, port: 1 });
      sampler.note(['inbox'], NEXT, { host: 'job', port: 1 });
    };
    const { counters } = mergeSamples([await sampleOf('alloc', calls, 'inbox')]);
    expect(counters.map(({ key, callers }) => [key, callers[0]?.caller])).to.deep.equal([['inbox', 'job:1']]);
  });

  it('names the busiest caller although it begins after many others, and loses no call', async () => {
    const sample = await sampleOf('alloc', (sampler) => {
      for (let at = 0; at < 12_000; at++) {
        sampler.note(['orders'], NEXT, { host: `app-${at % 200}` });
        if (at >= 10_000) sampler.note(['orders'], { type: 'stable' }, { host: 'job' });
      }
    });
    const rows = rowsOf(mergeSamples([sample]).counters[0]!, 3);
    expect(rows[0]).to.include({ caller: 'job', calls: 2_000 });
    expect(rows.at(-1)?.caller).to.equal('others');
    expect(rows.reduce((sum, { calls }) => sum + calls, 0)).to.equal(14_000);
  });

  it('finds a hot key that begins after thousands of steady ones', async () => {
    const { counters } = await sampleOf('alloc', (sampler) => {
      for (let at = 0; at < 90_000; at++) sampler.note([`steady/${at % 3_000}`], NEXT);
      for (let at = 0; at < 100_000; at++) sampler.note([at % 100 === 0 ? 'hot' : `user/${at}`], NEXT);
    });
    expect(counters[0]?.counter?.value).to.equal('hot');
  });

  it('shows a rare caller of plain numbers beside busier ones, and different keys and names differently', async () => {
    const sample = await sampleOf('alloc', (sampler) => {
      for (let at = 0; at < 100; at++) sampler.note(['ada'], { type: 'stable' }, { host: `app-${at % 10}` });
      sampler.note(['ada', 'ada\n', 'ada '], NEXT, { host: 'host', clientName: 'job\n' });
    });
    const rows = mergeSamples([sample]).counters.flatMap((counter) => rowsOf(counter, 3));
    expect(
      rows.filter(({ plainNumbers }) => plainNumbers > 0).map((row) => `${row.counter} ${row.caller}`),
    ).to.have.members(['ada', '"ada\\n"', '"ada "'].map((key) => `key ${key} named "job\\n" at host`));
  });

  it('ends a sample whose caller has gone', async () => {
    const sampler = new CallSampler({ clock, node: 'alloc' });
    let isCancelled = false;
    void sampler.sample(60_000, { isCancelled: () => isCancelled });
    await clock.elapse(1_000);
    expect(sampler.isActive).to.equal(true);
    isCancelled = true;
    await clock.elapse(100);
    expect(sampler.isActive).to.equal(false);
  });

  it('refuses a fifth sample at once, and one of more than a minute', async () => {
    const sampler = new CallSampler({ clock, node: 'alloc' });
    const samples = [60_001, 10, 10, 10, 10, 10].map((ms) =>
      sampler.sample(ms, { isCancelled: () => false }).catch(refusalOf),
    );
    await clock.elapse(10);
    const codes = (await Promise.all(samples)).map((it) => (it as SeqError).code);
    expect(codes.join()).to.equal('INVALID_ARGUMENT,,,,,RESOURCE_EXHAUSTED');
  });
});
