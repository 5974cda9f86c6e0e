import { expect } from 'chai';
import { SeqClient, SeqError } from '../../../../src/client/client.ts';
import { AddressAdvice, WARN_AFTER_MS } from '../../../../src/client/routing/address-advice.ts';
import { MemorySeqServer } from '../../../../src/client/testing.ts';
import { errorOf } from '../../rpc/fixture.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { FaultyProxy } from '../../../harness/network/faulty-proxy.ts';

describe('a client that cannot reach an advertised address', () => {
  const REFUSED = new SeqError('UNAVAILABLE', 'refused');

  it('suggests a gateway in its errors, unless the address worked before or all nodes are down', async () => {
    await using memory = await MemorySeqServer.start();
    const advertised = await FaultyProxy.open({ swallowed: 0, target: memory.address });
    const { address } = advertised;
    memory.setTable({ ...memory.table, allocs: memory.table.allocs.map((alloc) => ({ ...alloc, address })) });
    const options = { endpoints: [memory.address], timeoutMs: 20_000, retry: { maxAttempts: 2 } };
    await using earlier = await SeqClient.connect(options);
    await earlier.next(1);
    await advertised.close();
    await using later = await SeqClient.connect(options);
    const [item] = await later.nextMany([1]);
    for (const error of [await errorOf(later.next(1)), await errorOf(later.advance(1, 5n)), item as SeqError])
      expect(error.message).to.include(`the cluster advertises ${address}`).and.to.include('connect to a gateway');
    expect((await errorOf(earlier.next(1))).message).not.to.include('advertises');
    await memory.close();
    expect((await errorOf(later.next(1))).message).not.to.include('advertises');
  });

  it('warns once if the failures continue for longer than WARN_AFTER_MS', () => {
    const clock = new VirtualClock();
    const warnings: string[] = [];
    const advice = new AddressAdvice({ endpoints: ['e:1'], clock, onWarning: (warning) => warnings.push(warning) });
    const failFor = (address: string, durationMs: number): void => {
      for (let leftMs = durationMs; leftMs > 0; leftMs -= 500) {
        advice.explain(address, REFUSED);
        clock.advance(500);
      }
    };
    failFor('e:1', 2 * WARN_AFTER_MS);
    failFor('a:1', WARN_AFTER_MS);
    clock.advance(60_000);
    failFor('a:1', WARN_AFTER_MS);
    expect(warnings).to.deep.equal([]);
    failFor('a:1', 3 * WARN_AFTER_MS);
    expect(warnings.map((warning) => warning.includes('advertises a:1'))).to.deep.equal([true]);
  });
});
