import { expect } from 'chai';
import { SeqClient, type SeqError } from '../../../src/client/client.ts';
import { MemorySeqServer, type MemorySeqServerOptions } from '../../../src/client/testing.ts';
import { untilTrue } from '../../harness/until.ts';

describe('MemorySeqServer', () => {
  it('serves on a free port of loopback and counts the calls', async () => {
    await using server = await MemorySeqServer.start();
    await using client = await SeqClient.connect({ endpoints: [server.address] });
    expect(server.address).to.match(/^127\.0\.0\.1:\d+$/);
    await client.next(1);
    expect(server.callCounts).to.deep.equal({ next: 1, nextMany: 0, current: 0, advance: 0, getRoute: 1 });
  });

  it('returns an injected error the given number of times', async () => {
    await using server = await MemorySeqServer.start({
      faults: [{ method: 'current', fault: { type: 'error', code: 'PERMISSION_DENIED' }, times: 2 }],
    });
    await using client = await SeqClient.connect({ endpoints: [server.address] });
    expect(await codeOf(client.current(1))).to.equal('PERMISSION_DENIED');
    expect(await codeOf(client.current(1))).to.equal('PERMISSION_DENIED');
    expect(await codeOf(client.current(1))).to.equal(undefined);
  });

  it('allocates the number but sends no reply with a dropReply fault', async () => {
    await using server = await MemorySeqServer.start();
    await using client = await SeqClient.connect({ endpoints: [server.address], retry: { maxAttempts: 1 } });
    server.inject({ method: 'next', fault: { type: 'dropReply' } });
    const error = await client.next(1).catch((thrown: SeqError) => thrown);
    expect(error).to.include({ code: 'UNAVAILABLE', maybeAllocated: true });
    expect(server.lastSeqOf(1)).to.equal(1n);
  });

  it('still answers with a delay fault, and clears all faults on heal()', async () => {
    await using server = await MemorySeqServer.start();
    await using client = await SeqClient.connect({ endpoints: [server.address] });
    server.inject({ method: 'next', fault: { type: 'delay', delayMs: 20 } });
    expect(await client.next(1)).to.equal(1n);
    server.inject({ method: 'next', fault: { type: 'error', code: 'PERMISSION_DENIED' }, times: Infinity });
    server.heal();
    expect(await client.next(1)).to.equal(2n);
  });

  it('serves the uid range it was given and refuses the rest', async () => {
    await using server = await MemorySeqServer.start({ firstUid: 1_000n, lastUid: 2n ** 40n });
    await using client = await SeqClient.connect({ endpoints: [server.address] });
    expect(await client.next(2n ** 40n)).to.equal(1n);
    expect(await codeOf(client.next(999))).to.equal('INVALID_ARGUMENT');
  });

  for (const options of [
    { firstUid: 5n, lastUid: 4n },
    { firstUid: -1n },
    { lastUid: 2n ** 64n - 1n },
  ] satisfies MemorySeqServerOptions[]) {
    it(`rejects an invalid uid range: ${Object.values(options).join('..')}`, async () => {
      expect(await codeOf(MemorySeqServer.start(options))).to.equal('INVALID_ARGUMENT');
    });
  }

  it('has an idempotent close() that does not wait for a delayed call', async () => {
    const server = await MemorySeqServer.start();
    await using client = await SeqClient.connect({ endpoints: [server.address], retry: { maxAttempts: 1 } });
    server.inject({ method: 'next', fault: { type: 'delay', delayMs: 60_000 } });
    const call = codeOf(client.next(1));
    await untilTrue(() => server.callCounts.next > 0);
    await server.close();
    await server.close();
    expect(await call).to.equal('UNAVAILABLE');
  });
});

async function codeOf(promise: Promise<unknown>): Promise<string | undefined> {
  return promise.then(
    () => undefined,
    (error: SeqError) => error.code,
  );
}
