import { type AddressInfo, createServer, type Server } from 'node:net';
import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { SeqError } from '../../../../src/base/errors.ts';
import { probe, REFUSED_LIMIT_MS } from '../../../../src/cli/connect/probe.ts';
import { freePort } from '../../../harness/ports.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

describe('probe', () => {
  let server: Server | undefined;
  afterEach(() => new Promise<void>((done) => (server === undefined ? done() : server.close(() => done()))));

  async function listen(port = 0): Promise<string> {
    const made = createServer((socket) => socket.destroy());
    server = made;
    await new Promise<void>((resolve) => made.listen(port, '127.0.0.1', resolve));
    return `127.0.0.1:${(made.address() as AddressInfo).port}`;
  }

  it('resolves as soon as one endpoint accepts a connection, even if it closes it immediately', async () => {
    // This clock stands still, so a probe that waited for anything else would never end.
    await probe({ endpoints: ['127.0.0.1:1', await listen()], isTimeoutGiven: false }, new VirtualClock());
  });

  it('rejects with UNAVAILABLE only after all endpoints have refused for REFUSED_LIMIT_MS', async () => {
    const startMs = systemClock.nowMs();
    const error = await probe({ endpoints: ['127.0.0.1:1', '127.0.0.1:2'], isTimeoutGiven: false }, systemClock).catch(
      (thrown: unknown) => thrown,
    );
    expect(SeqError.is(error, 'UNAVAILABLE') && error.definite && error.message).to.include('127.0.0.1:1, 127.0.0.1:2');
    expect(systemClock.nowMs() - startMs).to.be.at.least(REFUSED_LIMIT_MS);
  });

  it('resolves when an endpoint starts listening during the probe', async () => {
    const port = await freePort();
    const knocking = probe({ endpoints: [`127.0.0.1:${port}`], isTimeoutGiven: false }, systemClock);
    await new Promise<void>((resolve) => systemClock.after(50, resolve));
    await listen(port);
    await knocking;
  });

  it('resolves despite an unreachable endpoint when the user gave a timeout', async () => {
    await probe({ endpoints: ['127.0.0.1:1'], isTimeoutGiven: true }, systemClock);
  });
});
