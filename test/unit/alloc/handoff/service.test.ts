import { EventEmitter } from 'node:events';
import { expect } from 'chai';
import type { HandoffSender, Sink } from '../../../../src/alloc/handoff/sender.ts';
import { handoffService, pullOver } from '../../../../src/alloc/handoff/service.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import type { Handlers } from '../../../../src/rpc/server/service.ts';

const CHUNK = { pages: [], sealed: [], refused: [] };
const CHUNKS = 50;

describe('handoffService', () => {
  it('leaks no listeners under repeated backpressure', async () => {
    const stream = new FullStream();
    const counts: number[] = [];
    await pullTo(stream, async (sink) => {
      for (let at = 0; at < CHUNKS; at += 1) {
        await sink.write(CHUNK);
        counts.push(stream.listenerTotal);
      }
    });
    // Its own listener for errors alone.
    expect(counts).to.deep.equal(Array.from({ length: CHUNKS }, () => 1));
    expect(stream.written).to.equal(CHUNKS);
  });

  it('stops waiting for drain when the successor cancels the stream', async () => {
    const stream = new FullStream({ isStuck: true });
    const pulled = pullTo(stream, (sink) => sink.write(CHUNK));
    stream.emit('cancelled');
    await pulled;
    expect(stream.listenerTotal).to.equal(1);
  });

  for (const [sectionCount, pageCount] of [
    [10_001, 0],
    [2, 50_001],
  ] as const) {
    it(`rejects a pull of ${sectionCount} sections with ${pageCount} pages each`, async () => {
      const pages = Array.from({ length: pageCount }, (_, page) => ({ page }));
      const sections = Array.from({ length: sectionCount }, (_, section) => ({ section, epoch: 1n, pages }));
      const error = await pullTo(new FullStream(), () => Promise.resolve(), sections).catch(
        (caught: unknown) => caught,
      );
      expect(error).to.include({ code: 'INVALID_ARGUMENT' });
      expect(String(error)).to.include(`got ${sectionCount} and ${sectionCount * pageCount}`);
    });
  }
});

describe('pullOver', () => {
  function startPull(onPages: () => void = () => undefined) {
    const stream = Object.assign(new EventEmitter(), {
      isCancelled: false,
      cancel: (): boolean => (stream.isCancelled = true),
    });
    const pool = { to: () => ({ serverStream: () => stream }) } as unknown as Parameters<typeof pullOver>[0];
    const pull = pullOver(pool, { allocId: 'b', incarnation: 'b'.repeat(32) });
    const handlers = { onPages, onSealed: () => undefined };
    return {
      stream,
      outcome: pull('a:1', [], handlers, new AbortController().signal).catch((error: unknown) => error),
    };
  }

  it('cancels the stream and rejects with PROTOCOL if a seal is invalid', async () => {
    const { stream, outcome } = startPull();
    const seal = { section: 0, epoch: 1n, defaultSeq: 0n, trueMax: 2n ** 63n, digest: Buffer.alloc(32) };
    stream.emit('data', { ...CHUNK, sealed: [seal] });
    expect(await outcome).to.include({ code: 'PROTOCOL' });
    expect(stream.isCancelled).to.equal(true);
  });

  it('rejects with PROTOCOL and keeps the cause if a page cannot be decoded', async () => {
    const cause = new RangeError('offset is out of bounds');
    const { stream, outcome } = startPull(() => {
      throw cause;
    });
    stream.emit('data', CHUNK);
    expect(await outcome)
      .to.be.instanceOf(SeqError)
      .and.include({ code: 'PROTOCOL', cause });
  });
});

/** Takes every message and says each time that it is full; then it has room again, unless it is stuck. */
class FullStream extends EventEmitter {
  readonly cancelled = false;
  readonly destroyed = false;
  written = 0;
  readonly #isStuck: boolean;
  #onEnd: () => void = () => undefined;
  readonly ended = new Promise<void>((resolve) => {
    this.#onEnd = resolve;
  });

  constructor({ isStuck = false } = {}) {
    super();
    this.#isStuck = isStuck;
  }

  write(): boolean {
    this.written += 1;
    if (!this.#isStuck) setImmediate(() => this.emit('drain'));
    return false;
  }

  end(): void {
    this.#onEnd();
  }

  get listenerTotal(): number {
    return this.eventNames().reduce((sum, name) => sum + this.listenerCount(name), 0);
  }
}

/** Resolves once the service has ended the stream. */
async function pullTo(
  stream: FullStream,
  pull: (sink: Sink) => Promise<void>,
  sections: readonly object[] = [],
): Promise<void> {
  const sender = { pull: (_: unknown, sink: Sink) => pull(sink) } as unknown as HandoffSender;
  const handlers = { serverStream: (handle: unknown) => handle } as unknown as Handlers;
  const { implementation } = handoffService(() => sender, handlers);
  const handle = implementation['pull'] as unknown as (request: object, to: FullStream) => void;
  handle({ allocId: 'b', sections }, stream);
  await stream.ended;
}
