import { once } from 'node:events';
import { connect, type Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { expect } from 'chai';
import { systemRandom as random } from '../../../../src/base/random.ts';
import { makeCa } from '../../../../src/cli/cert/x509.ts';
import { Authenticator } from '../../../../src/rpc/auth/authenticator.ts';
import { TlsIdentity } from '../../../../src/rpc/auth/tls.ts';
import { EXPIRY_CHECK_EVERY_MS, MAX_CONNECTION_AGE_MS } from '../../../../src/rpc/server/connection-age.ts';
import { EVICTION_GRACE_MS } from '../../../../src/rpc/server/listener.ts';
import { needAddress } from '../../../harness/platform.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';
import { ca, DAY_MS, leaf, nowMs, strangers, today } from '../../../harness/fixtures/certificates.ts';
import { errorOf } from '../fixture.ts';
import { type Options, PORTS } from './ports.ts';

const LOCAL = '127.0.0.1';
const NEIGHBOUR = '127.0.0.2';
const GRACE_MS = 1_500;
const MINUTE_MS = 60_000;

const own = await leaf({ role: 'store', name: 's1' });
const newCa = await makeCa({ name: 'new root', validity: today, random });
const renewed = await leaf({ role: 'store', name: 's1' }, { by: newCa });

for (const port of PORTS) {
  describe(`Listener of ${port.name}`, () => {
    let clock: VirtualClock;
    let server: Awaited<ReturnType<typeof port.start>>;
    let identity: TlsIdentity;
    let refusals: string[];
    let work: () => Promise<void>;
    const sockets: Socket[] = [];

    beforeEach(() => {
      clock = new VirtualClock();
      clock.jumpWall(nowMs - clock.wallMs());
      refusals = [];
      work = () => Promise.resolve();
    });

    afterEach(async () => {
      for (const socket of sockets.splice(0)) socket.destroy();
      await server.close();
    });

    async function start(options: Partial<Options> = {}): Promise<void> {
      server = await port.start({ address: `${LOCAL}:0`, clock, ...options }, () => work());
    }

    function startWithTls(options: Partial<Options> = {}): Promise<void> {
      identity = new TlsIdentity({ ca: ca.cert, ...own });
      const onRefused = (reason: string): void => void refusals.push(reason);
      return start({
        security: { identity, onRefused, isCertificateRequired: true, authenticator: new Authenticator(undefined) },
        ...options,
      });
    }

    /** Opens a connection that sends nothing. */
    async function dial(from = LOCAL): Promise<Socket> {
      const socket = connect({ host: LOCAL, port: Number(server.address.split(':')[1]), localAddress: from });
      sockets.push(socket.on('error', () => undefined));
      await once(socket, 'connect');
      return socket;
    }

    function callerOn(socket: Socket) {
      const [closed, call] = [closeOf(socket), port.callerOn(socket)];
      // The call shows that no idle timeout is what closes the connection.
      const expectDropped = async (): Promise<void> => {
        expect(await call()).to.equal(false);
        await closed;
      };
      return { socket, closed, call, expectDropped };
    }

    const caller = async (from = LOCAL) => callerOn(await dial(from));

    /** Connects with a certificate that `by` has signed, and accepts only a server under `trusts`. */
    async function tlsCaller({ by = ca, trusts = ca, validity = today } = {}) {
      const certificate = await leaf({ role: port.role, name: 'caller' }, { by, validity });
      const socket = connectTls({
        socket: await dial(),
        host: LOCAL,
        ca: trusts.cert,
        ALPNProtocols: [port.alpn],
        ...certificate,
      });
      sockets.push(socket.on('error', () => undefined));
      await once(socket, 'secureConnect');
      return callerOn(socket);
    }

    /** Sends a request and waits until the server works on it. The server answers after `finish()`. */
    async function slowCall({ call }: { readonly call: () => Promise<boolean> }) {
      let answered = Promise.resolve(false);
      const finish = await new Promise<() => void>((onWorking) => {
        work = () => new Promise((resolve) => onWorking(resolve));
        answered = call();
      });
      return { answered, finish };
    }

    it('reports a port that is in use, and leaves no timer behind', async () => {
      await start();
      const other = new VirtualClock();
      const error = await errorOf(port.start({ address: server.address, clock: other }, work));
      expect([error.code, other.timerCount]).to.deep.equal(['INVALID_ARGUMENT', 0]);
      expect(error.message).to.include('is in use by another process');
    });

    it('limits connections per address and in total', async function () {
      await needAddress(this, NEIGHBOUR);
      await start({ limits: { connectionsMax: 3, connectionsPerAddressMax: 2 } });
      const served: boolean[] = [];
      for (const from of [LOCAL, LOCAL, LOCAL, NEIGHBOUR, NEIGHBOUR]) served.push(await (await caller(from)).call());
      expect(served).to.deep.equal([true, true, false, true, false]);
    });

    it('accepts a new connection at the limit after another one closes', async () => {
      await start({ limits: { connectionsMax: 1, connectionsPerAddressMax: 1 } });
      const first = await caller();
      expect(await first.call()).to.equal(true);
      first.socket.destroy();
      for (let attempt = 0; !(await (await caller()).call()); attempt++) expect(attempt).to.be.below(100);
    });

    it('evicts the oldest unused connection when it is full, but not a new or a used one', async () => {
      await start({ limits: { connectionsPerAddressMax: 3 } });
      const used = await caller();
      expect(await used.call()).to.equal(true);
      const [older, newer] = [await caller(), await caller()];
      expect(await (await caller()).call()).to.equal(false);
      clock.advance(EVICTION_GRACE_MS);
      expect(await (await caller()).call()).to.equal(true);
      await older.closed;
      expect([await used.call(), await newer.call()]).to.deep.equal([true, true]);
    });

    it('rejects a certificate of an unknown CA, and reports why', async () => {
      await startWithTls();
      expect(await (await tlsCaller({ by: strangers })).call()).to.equal(false);
      expect(refusals[0]).to.match(/UNABLE_TO|SIGNATURE/);
    });

    it('uses reloaded certificates for new connections', async () => {
      await startWithTls();
      identity.replace({ ca: newCa.cert, ...renewed });
      expect(await (await tlsCaller({ by: newCa, trusts: newCa })).call()).to.equal(true);
      expect(await (await tlsCaller({ trusts: newCa })).call()).to.equal(false);
    });

    it('closes open connections when a CA is removed, but not when one is added', async () => {
      await startWithTls();
      const open = await tlsCaller();
      expect(await open.call()).to.equal(true);
      identity.replace({ ca: ca.cert + newCa.cert, ...own });
      expect([await open.call(), await open.call()]).to.deep.equal([true, true]);
      identity.replace({ ca: newCa.cert, ...renewed });
      await open.expectDropped();
    });

    it('closes a connection whose handshake is unfinished when a CA is removed', async () => {
      await startWithTls();
      const unfinished = await dial();
      // The first byte of a handshake. Connections are accepted in order, so the next one proves that this one was.
      unfinished.resume().write(Buffer.of(0x16));
      expect(await (await tlsCaller()).call()).to.equal(true);
      identity.replace({ ca: newCa.cert, ...renewed });
      await closeOf(unfinished);
      expect(refusals).not.to.include('ERR_TLS_HANDSHAKE_TIMEOUT');
    });

    it("closes a connection when the caller's certificate expires", async () => {
      await startWithTls();
      const open = await tlsCaller({ validity: { fromMs: nowMs - DAY_MS, toMs: nowMs + DAY_MS / 2 } });
      expect(await open.call()).to.equal(true);
      clock.jumpWall(DAY_MS / 2 - MINUTE_MS);
      clock.advance(EXPIRY_CHECK_EVERY_MS);
      expect(await open.call()).to.equal(true);
      clock.jumpWall(MINUTE_MS);
      clock.advance(EXPIRY_CHECK_EVERY_MS);
      await open.expectDropped();
    });

    it('closes open connections on certificate renewal when closesOnRenewal is set', async () => {
      identity = new TlsIdentity({ ca: ca.cert, ...own });
      const authenticator = new Authenticator(undefined);
      await start({ security: { identity, isCertificateRequired: true, authenticator, closesOnRenewal: true } });
      const open = await tlsCaller();
      expect(await open.call()).to.equal(true);
      identity.replace({ ca: ca.cert, ...own });
      await open.expectDropped();
    });

    it('closes a plaintext connection at its maximum age', async () => {
      // Only the Redis port has none by default.
      await start(port.name === 'the Redis port' ? { limits: { ageMaxMs: MAX_CONNECTION_AGE_MS } } : {});
      const open = await caller();
      expect(await open.call()).to.equal(true);
      clock.advance(MAX_CONNECTION_AGE_MS + EXPIRY_CHECK_EVERY_MS);
      await open.expectDropped();
    });

    it('lets a request finish on an expired connection, but only within the grace period', async () => {
      await startWithTls({ limits: { expiryGraceMs: GRACE_MS } });
      const quick = await slowCall(await tlsCaller());
      identity.replace({ ca: newCa.cert, ...renewed });
      clock.advance(GRACE_MS - 1);
      quick.finish();
      expect(await quick.answered).to.equal(true);
      const late = await slowCall(await tlsCaller({ by: newCa, trusts: newCa }));
      identity.replace({ ca: ca.cert, ...own });
      clock.advance(GRACE_MS);
      late.finish();
      expect(await late.answered).to.equal(false);
    });

    it('answers requests in flight when it closes, and frees idle connections, its port and timers', async () => {
      await start();
      const [silent, idle] = [(await dial()).resume(), await caller()];
      expect(await idle.call()).to.equal(true);
      const { answered, finish } = await slowCall(await caller());
      const closed = server.close();
      work = () => Promise.resolve();
      if (port.awaitsRequests) expect(await callerOn(silent).call()).to.equal(true);
      await Promise.all([closeOf(silent), idle.closed]);
      finish();
      expect(await answered).to.equal(true);
      await closed;
      expect(clock.timerCount).to.equal(0);
      await start({ address: server.address });
    });

    if (port.awaitsRequests) {
      it('answers a request whose headers are incomplete when it closes', async () => {
        await start();
        const partial = await dial();
        let received = '';
        partial.on('data', (chunk: Buffer) => (received += chunk.toString()));
        const request = 'GET /v1/uids/1 HTTP/1.1\r\nhost: localhost\r\n';
        partial.write(`${request}\r\n${request}`);
        await once(partial, 'data');
        const closed = server.close();
        partial.write('\r\n');
        await Promise.all([closed, closeOf(partial)]);
        expect(received.match(/HTTP\/1\.1 200/g)).to.have.length(2);
      });

      it('lets a TLS handshake finish during close, but only within drainMs', async () => {
        await startWithTls({ limits: { drainMs: GRACE_MS } });
        const certificate = await leaf({ role: port.role, name: 'caller' });
        const [early, silent] = [await dial(), (await dial()).resume()];
        // Connections are accepted in order, so this call proves that the others were.
        expect(await (await tlsCaller()).call()).to.equal(true);
        const closed = server.close();
        const socket = connectTls({ socket: early, host: LOCAL, ca: ca.cert, ...certificate }).on(
          'error',
          () => undefined,
        );
        expect(await callerOn(socket).call()).to.equal(true);
        clock.advance(GRACE_MS);
        await Promise.all([closed, closeOf(silent)]);
      });
    }

    it('destroys a connection whose request outlasts drainMs', async () => {
      await start({ limits: { drainMs: GRACE_MS } });
      const { answered } = await slowCall(await caller());
      const closed = server.close();
      clock.advance(GRACE_MS);
      await closed;
      expect(await answered).to.equal(false);
    });
  });
}

async function closeOf(socket: Socket): Promise<void> {
  if (!socket.closed) await new Promise((resolve) => socket.once('close', resolve));
}
