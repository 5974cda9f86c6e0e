import { once } from 'node:events';
import { createServer } from 'node:http2';
import { connect, type Socket } from 'node:net';
import { expect } from 'chai';
import { Authenticator } from '../../../../src/rpc/auth/authenticator.ts';
import { TlsIdentity } from '../../../../src/rpc/auth/tls.ts';
import { Listener, type PortOptions } from '../../../../src/rpc/server/listener.ts';
import { awaitPreface } from '../../../../src/rpc/server/preface.ts';
import { ca, leaf } from '../../../harness/fixtures/certificates.ts';
import { frame, PREFACE, TYPES } from '../../../harness/network/raw-http2.ts';
import { nextTurn, untilTrue } from '../../../harness/until.ts';
import { VirtualClock } from '../../../harness/virtual-clock.ts';

/** More unanswered frames than nghttp2 tolerates. */
const FLOOD_FRAMES = 2_000;
const own = await leaf({ role: 'store', name: 's1' });

describe('data that arrives in several chunks before its connection is served', () => {
  const clock = new VirtualClock();
  let listener: Listener;
  let client: Socket;

  afterEach(async () => {
    client.destroy();
    await listener.close();
  });

  /** Resolves once each chunk is in the buffer of a connection that has not been admitted. */
  async function sendEarly(chunks: readonly Buffer[], security?: PortOptions['security']) {
    const screened = Promise.withResolvers<{ socket: Socket; admit: () => void }>();
    const http2 = createServer();
    listener = new Listener(
      { address: '127.0.0.1:0', clock, security },
      {
        alpn: ['h2'],
        screen: (socket, admit) => screened.resolve({ socket, admit }),
        accept(socket) {
          http2.emit('connection', socket);
          return { drain: () => socket.destroy(), destroy: () => socket.destroy() };
        },
      },
    );
    await listener.listen();
    client = connect(Number(listener.address.split(':')[1]), '127.0.0.1').resume();
    client.on('error', () => client.destroy());
    const connection = await screened.promise;
    for (const chunk of chunks) {
      const expected = connection.socket.readableLength + chunk.length;
      client.write(chunk);
      await untilTrue(() => connection.socket.readableLength === expected);
    }
    return connection;
  }

  it('closes only that connection if the first chunk ends the HTTP/2 session', async () => {
    const settings = frame({ type: TYPES.settings });
    const { socket, admit } = await sendEarly([
      Buffer.concat([PREFACE, ...Array.from({ length: FLOOD_FRAMES }, () => settings)]),
      settings,
    ]);
    admit();
    await untilTrue(() => socket.closed);
    expect(listener.stats.openCount).to.equal(0);
  });

  it('closes only that connection if the first chunk fails the TLS handshake', async () => {
    const identity = new TlsIdentity({ ca: ca.cert, ...own });
    const security = { identity, isCertificateRequired: true, authenticator: new Authenticator(undefined) };
    const garbage = Buffer.alloc(100, 0x16);
    const { socket, admit } = await sendEarly([garbage, garbage], security);
    admit();
    await once(socket, 'close');
    expect(listener.stats.openCount).to.equal(0);
  });

  it('recognizes a preface that is spread over them', async () => {
    const { socket } = await sendEarly([PREFACE.subarray(0, 3), PREFACE.subarray(3)]);
    const outcomes: string[] = [];
    awaitPreface(socket, { clock, isSecure: false }, (outcome) => outcomes.push(outcome));
    await nextTurn();
    expect(outcomes).to.deep.equal(['valid']);
  });
});
