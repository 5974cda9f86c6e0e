import { EventEmitter } from 'node:events';
import { expect } from 'chai';
import type { HandoffSender, Sink } from '../../../../src/alloc/handoff/sender.js';
import { handoffService } from '../../../../src/alloc/handoff/service.js';
import type { Handlers } from '../../../../src/rpc/server/service.js';

const CHUNK = { pages: [], sealed: [], refused: [] };
const CHUNKS = 50;

describe('counters on their way to the next owner', () => {
  it('leave no listener behind, however often the stream is full', async () => {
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

  it('wait no longer once the successor has gone away', async () => {
    const stream = new FullStream({ isStuck: true });
    const pulled = pullTo(stream, (sink) => sink.write(CHUNK));
    stream.emit('cancelled');
    await pulled;
    expect(stream.listenerTotal).to.equal(1);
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
async function pullTo(stream: FullStream, pull: (sink: Sink) => Promise<void>): Promise<void> {
  const sender = { pull: (_: unknown, sink: Sink) => pull(sink) } as unknown as HandoffSender;
  const handlers = { serverStream: (handle: unknown) => handle } as unknown as Handlers;
  const { implementation } = handoffService(() => sender, handlers);
  const handle = implementation['pull'] as unknown as (request: object, to: FullStream) => void;
  handle({ allocId: 'b', sections: [] }, stream);
  await stream.ended;
}
