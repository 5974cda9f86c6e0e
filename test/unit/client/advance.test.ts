import { expect } from 'chai';
import { SeqError } from '../../../src/base/errors.ts';
import { SET_CALLS_IN_FLIGHT_MAX } from '../../../src/client/options.ts';
import { ScriptedCluster } from './scripted-cluster.ts';

describe('advance()', () => {
  let cluster: ScriptedCluster;
  beforeEach(() => {
    cluster = new ScriptedCluster();
  });
  afterEach(() => cluster.after(cluster.client.close()));

  it('sends requestedBy to the server', async () => {
    const requests: object[] = [];
    const { route } = cluster;
    cluster.route = (request, ...rest) => {
      requests.push(request);
      return 'to' in request ? { seq: request.to, epoch: 1n } : route(request, ...rest);
    };
    expect(await cluster.after(cluster.client.uid(1).advance(50n, { requestedBy: 'ann' }), 20)).to.equal(50n);
    expect(requests.at(-1)).to.include({ to: 50n, requestedBy: 'ann' });
  });

  it('rejects with INVALID_ARGUMENT if requestedBy is not a string', async () => {
    const error = await cluster.after(cluster.client.uid(1).advance(50n, { requestedBy: 7 as never }));
    expect(error).to.include({ code: 'INVALID_ARGUMENT', message: 'requestedBy must be a string, got 7' });
  });

  it('rejects with definite: false if a stall hides the first reply and the retry is refused', async () => {
    const { route, clock } = cluster;
    let attemptCount = 0;
    cluster.route = (request, ...rest) => {
      if (!('to' in request)) return route(request, ...rest);
      if (++attemptCount > 1) return Promise.reject(new SeqError('OUT_OF_RANGE', 'too far', { definite: true }));
      clock.stall(20_000);
      return Promise.reject(new SeqError('TIMEOUT', 'no reply', { definite: false }));
    };
    const error = await cluster.after(cluster.client.uid(1).advance(50n, { timeoutMs: 60_000 }), 30_000);
    expect(error).to.include({ code: 'OUT_OF_RANGE', definite: false });
  });

  it('rejects with RESOURCE_EXHAUSTED while its set has the maximum of calls in flight', async () => {
    // This client stays open: it holds nothing real, and the virtual clock is slow to end so many calls.
    const busy = new ScriptedCluster();
    const counter = busy.client.uid(1);
    busy.script = [{ seq: 1n }];
    await busy.after(counter.next(), 20);
    for (let count = 0; count < SET_CALLS_IN_FLIGHT_MAX; count++) void counter.next();
    const error = await busy.after(counter.advance(50n));
    expect(error).to.include({ code: 'RESOURCE_EXHAUSTED' });
    expect(String(error)).to.include('to one set are in flight already');
  });
});
