import { expect } from 'chai';
import { inSlices, SLICE_MS } from '../../../src/base/slices.ts';

describe('inSlices', () => {
  /** Two steps fill a slice. */
  function start(stepCount: number) {
    const run = { stepsDone: 0, results: [] as string[], deferred: [] as (() => void)[] };
    function* steps() {
      for (let step = 1; step <= stepCount; step++) {
        run.stepsDone = step;
        if (step < stepCount) yield;
      }
      return 'result';
    }
    const clock = { nowMs: () => run.stepsDone * SLICE_MS * 0.6, defer: (fire: () => void) => run.deferred.push(fire) };
    return { run, cancel: inSlices(steps(), clock, (result) => run.results.push(result)) };
  }

  it('finishes short work immediately', () => {
    expect(start(2).run).to.deep.equal({ stepsDone: 2, results: ['result'], deferred: [] });
  });

  it('continues long work in later turns', () => {
    const { run } = start(5);
    const progress = [run.stepsDone];
    for (const fire of run.deferred) {
      fire();
      progress.push(run.stepsDone);
    }
    expect([progress, run.results]).to.deep.equal([[2, 4, 5], ['result']]);
  });

  it('takes no step after it is cancelled', () => {
    const { run, cancel } = start(3);
    cancel();
    for (const fire of run.deferred) fire();
    expect([run.stepsDone, run.results]).to.deep.equal([2, []]);
  });
});
