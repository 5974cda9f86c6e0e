import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { expect } from 'chai';
import { AbuseTracker, FAULT_DECAY_PER_SECOND, FAULTS_MAX } from '../../../../src/rpc/server/abuse-tracker.js';
import { ConnectionLimiter, EVICTION_GRACE_MS, PREFACE_TIMEOUT_MS } from '../../../../src/rpc/server/connection-limiter.js';
import { VirtualClock } from '../../virtual-clock.js';

const PREFACE = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n';
const LOCAL = '127.0.0.1';
const NEIGHBOUR = '127.0.0.2';

describe('ConnectionLimiter, many behind one address', () => {
  let clock: VirtualClock;
  let limiter: ConnectionLimiter;
  let tracker: AbuseTracker;
  /** Admitted, by the port of their other end. */
  const admitted = new Map<number, Socket>();
  const sockets: Socket[] = [];

  beforeEach(async () => {
    clock = new VirtualClock();
    tracker = new AbuseTracker(clock);
    const admit = (socket: Socket): void => void admitted.set(socket.remotePort ?? 0, socket);
    limiter = await ConnectionLimiter.listen({ address: `${LOCAL}:0`, clock, isSecure: false, tracker, admit, limits: { total: 6, perAddress: 4 } });
  });

  afterEach(() => {
    for (const socket of [...sockets.splice(0), ...admitted.values()]) socket.destroy();
    admitted.clear();
    limiter.close();
  });

  async function dial({ says = '', from = LOCAL } = {}): Promise<Socket> {
    const before = limiter.stats.openCount + limiter.stats.refusedCount;
    const socket = connect({ port: limiter.port, host: LOCAL, localAddress: from });
    sockets.push(socket.on('error', () => undefined));
    await once(socket, 'connect');
    if (says !== '') socket.write(says);
    await until(() => limiter.stats.openCount + limiter.stats.refusedCount > before);
    return socket.resume();
  }

  /** Speaks HTTP/2. Returns also what begins its first call. */
  async function greet(from = LOCAL): Promise<{ readonly socket: Socket; readonly asks: () => void }> {
    const socket = await dial({ says: PREFACE, from });
    const remotePort = socket.localPort ?? 0;
    await until(() => admitted.has(remotePort));
    const begins: (() => void)[] = [];
    const session = {
      destroyed: false,
      destroy: () => admitted.get(remotePort)?.destroy(),
      settings: () => undefined,
      once: (_: unknown, first: () => void) => begins.push(first),
    };
    limiter.attachSession(session as never, { remoteAddress: from, remotePort });
    return { socket, asks: () => begins.forEach((begin) => begin()) };
  }

  const cut = (socket: Socket): Promise<void> => new Promise((resolve) => socket.once('close', () => resolve()));
  const until = async (condition: () => boolean): Promise<void> => {
    while (!condition()) await new Promise((resolve) => setTimeout(resolve, 1));
  };

  it('gives the place of the one that has asked for nothing for longest to who comes when all are taken', async () => {
    const [first, second, third, fourth] = [await greet(), await greet(), await greet(), await greet()];
    first.asks();
    third.asks();
    clock.advance(EVICTION_GRACE_MS);
    const gone = cut(second.socket);
    const fifth = await greet();
    await gone;
    expect([first, third, fourth, fifth].map(({ socket }) => socket.destroyed)).to.deep.equal([false, false, false, false]);
    expect(limiter.stats).to.include({ refusedCount: 1, faultyCount: 0, silentCount: 0 });
  });

  it('refuses who comes when all have asked for something, or have only just come; another address has room', async () => {
    for (let count = 0; count < 3; count += 1) (await greet()).asks();
    clock.advance(EVICTION_GRACE_MS);
    await greet();
    await cut(await dial({ says: PREFACE }));
    const neighbours = [await greet(NEIGHBOUR), await greet(NEIGHBOUR)];
    await cut(await dial({ says: PREFACE, from: NEIGHBOUR }));
    expect(limiter.stats).to.include({ openCount: 6, refusedCount: 2 });
    expect(neighbours.some(({ socket }) => socket.destroyed)).to.equal(false);
  });

  it('does not hold silence against an address, however often; half a beginning it does', async () => {
    const fall = async (says: string): Promise<void> => {
      const four = await Promise.all(Array.from({ length: 4 }, () => dial({ says })));
      await until(() => limiter.stats.openCount === 4);
      // What they say is read.
      await new Promise((resolve) => setTimeout(resolve, 1));
      const ends = four.map(cut);
      clock.advance(PREFACE_TIMEOUT_MS);
      await Promise.all(ends);
      await until(() => limiter.stats.openCount === 0);
    };
    for (let count = 0; count < FAULTS_MAX; count += 4) await fall('');
    expect(limiter.stats.silentCount).to.equal(FAULTS_MAX);
    expect(tracker.penalize(LOCAL, FAULTS_MAX - 4)).to.equal(true);
    await fall(PREFACE.slice(0, 8));
    expect(tracker.penalize(LOCAL, (PREFACE_TIMEOUT_MS / 1_000) * FAULT_DECAY_PER_SECOND)).to.equal(false);
  });

  it('reads what came while the process stood still before it takes a connection for silent', async () => {
    const socket = await dial();
    const remotePort = socket.localPort ?? 0;
    socket.write(PREFACE);
    // Its bytes are in the kernel, and nothing was read since.
    clock.advance(PREFACE_TIMEOUT_MS);
    await until(() => admitted.has(remotePort) || socket.destroyed);
    expect(limiter.stats).to.include({ openCount: 1, silentCount: 0 });
  });
});
