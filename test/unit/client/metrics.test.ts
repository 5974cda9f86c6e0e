import { expect } from 'chai';
import {
  type MonotonicityViolation,
  SeqClient,
  type SeqClientMetrics,
  type SeqClientOptions,
} from '../../../src/client/client.ts';
import { MemorySeqServer } from '../../../src/client/testing.ts';
import { tableToWire } from '../../../src/rpc/codec/model.ts';
import type { OpsFrame } from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import type { Transport } from '../../../src/rpc/transport.ts';
import { expectIdle } from '../../harness/idle.ts';
import { SkippingClock } from '../../harness/skipping-clock.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { untilTrue } from '../../harness/until.ts';
import { fakeChannels, type FakeStream } from './fake-stream.ts';
import { tableOf } from './tables.ts';

describe('client/client, metrics', () => {
  it('counts each call once by method and code, and retries by reason', async () => {
    const clock = new SkippingClock();
    await using server = await MemorySeqServer.start();
    await using client = await SeqClient.connect({ endpoints: [server.address], clock });
    for (let call = 0; call < 3; call += 1) await client.next(1);
    await client.next(1, { timeoutMs: 1_000 });
    server.inject({ method: 'next', fault: { type: 'error', code: 'UNAVAILABLE' }, times: 2 });
    await client.next(1);
    await client.nextMany([1, 2]);
    await client.nextRange(1, 5);
    await client.current(1);
    await client.advance(1, 100n);
    server.setLastSeq(3, 2n ** 63n - 1n);
    await client.next(3).catch(() => undefined);
    const metrics = client.metrics();
    expect(countsOf(metrics)).to.deep.equal({
      'next OK': 5,
      'next OUT_OF_RANGE': 1,
      'nextRange OK': 1,
      'nextMany OK': 1,
      'current OK': 1,
      'advance OK': 1,
    });
    expect(metrics.retries).to.deep.equal([{ reason: 'UNAVAILABLE', count: 2 }]);
    expect(
      metrics.durations.filter(({ le }) => le === Number.POSITIVE_INFINITY).map(({ count }) => count),
    ).to.deep.equal([6, 1, 1, 1, 1]);
    expect(metrics.durationSums[0]?.seconds).to.be.greaterThan(0).and.lessThan(60);
    expect(metrics.endpoints).to.deep.equal([{ address: server.address, isUp: true }]);
    expect(metrics.routeRefreshes).to.be.greaterThan(0);
    expect([metrics.inFlight, metrics.monotonicityViolations]).to.deep.equal([0, 0]);
    await expectIdle(() => client.next(1), client, clock);
  });

  it('emits and counts a monotonicityViolation for a duplicate number', async () => {
    const { client, violations } = clientOf(lie);
    await using _ = client;
    expect(await client.next(5)).to.equal(7n);
    await client.next(5, { timeoutMs: 20 }).catch(() => undefined);
    const given = { seq: 7n, epoch: 1, endpoint: 'a:1' };
    expect(violations[0]).to.deep.equal({ uid: 5n, ...given, earlier: given });
    expect(client.metrics().monotonicityViolations).to.equal(violations.length);
  });

  it('reports no violation for concurrent calls that are answered out of order', async () => {
    const waiting: (() => void)[] = [];
    const { client, violations } = clientOf((stream, { id }) => {
      const seq = BigInt(waiting.length + 1);
      waiting.push(() => stream.reply({ id, seqs: [seq] }));
    });
    await using _ = client;
    const first = client.next(5);
    await untilTrue(() => waiting.length === 1);
    const second = client.next(5);
    await untilTrue(() => waiting.length === 2);
    waiting[1]?.();
    expect(await second).to.equal(2n);
    waiting[0]?.();
    expect(await first).to.equal(1n);
    expect(violations).to.deep.equal([]);
  });

  it('rejects with TIMEOUT exactly at timeoutMs, including the time of a failed first attempt', async () => {
    const clock = new VirtualClock();
    let isSilent = false;
    const answer: OnFrame = (stream, frame) => void (isSilent || queueMicrotask(() => stream.answer(frame)));
    const { client } = clientOf(answer, { clock, timeoutMs: 1_500 });
    await using _ = client;
    const first = client.next(5);
    await clock.elapse(10);
    expect(await first).to.equal(1n);
    isSilent = true;
    let outcome = 'open';
    void client.next(5).catch(({ code }: { code: string }) => (outcome = code));
    await clock.elapse(1_499);
    expect(outcome).to.equal('open');
    await clock.elapse(1);
    expect(outcome).to.equal('TIMEOUT');
    isSilent = false;
    await expectIdle(() => client.next(6), client, clock);
  });

  it('disables the order check when auditedUids is 0', async () => {
    const { client, violations } = clientOf(lie, { auditedUids: 0 });
    await using _ = client;
    await client.next(5);
    await client.next(5, { timeoutMs: 20 }).catch(() => undefined);
    expect([client.metrics().monotonicityViolations, violations]).to.deep.equal([0, []]);
  });
});

type OnFrame = (stream: FakeStream, frame: OpsFrame) => void;

/** Gives everybody the number 7. */
const lie: OnFrame = (stream, { id, uids }) => queueMicrotask(() => stream.reply({ id, seqs: uids.map(() => 7n) }));

/** A client of a server that the test plays. */
function clientOf(onFrame: OnFrame, options: Partial<SeqClientOptions> = {}) {
  const channels = fakeChannels(
    (stream) => {
      stream.onFrame = (frame) => onFrame(stream, frame);
    },
    () => Promise.resolve({ routing: tableToWire(tableOf(1, ['a:1'])) }),
  );
  const wire = {
    channel: ({ address }: { readonly address: string }) => ({ ...channels.to(address), close: () => undefined }),
  } as unknown as Transport;
  const client = SeqClient.lazy({ endpoints: ['a:1'], wire, ...options });
  const violations: MonotonicityViolation[] = [];
  client.on('monotonicityViolation', (violation) => violations.push(violation));
  return { client, violations };
}

function countsOf({ requests }: SeqClientMetrics): Record<string, number> {
  return Object.fromEntries(
    requests.filter(({ count }) => count > 0).map(({ method, code, count }) => [`${method} ${code}`, count]),
  );
}
