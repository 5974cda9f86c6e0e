import type { Socket } from 'node:net';
import { type Clock, nextTurn } from '../../base/clock.ts';

/**
 * How long a new connection may take to send its preface. A busy client may need seconds to notice that it is
 * connected.
 */
export const PREFACE_TIMEOUT_MS = 10_000;

/** The HTTP/2 connection preface (RFC 9113, 3.4). */
const PREFACE_TEXT = 'PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n';
const PREFACE = Buffer.from(PREFACE_TEXT, 'latin1');
/** The first byte of a TLS connection: the type of a handshake record (RFC 8446, 5.1). */
const TLS_HANDSHAKE = Buffer.of(0x16);
/** Matches the start of an HTTP/1.1 request. */
const HTTP1 = /^(GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) /;
const HTTP1_BYTES = 8;

/** `silent` and `partial` mean that the timeout passed with no data, or with part of the preface. */
export type PrefaceOutcome = 'valid' | 'invalid' | 'silent' | 'partial';

/**
 * Waits for the first bytes of a connection to a gRPC port, because grpc-js would keep a silent one forever. A valid
 * preface can still be read from the socket; otherwise the socket is closed. Reports nothing if the peer closes first.
 */
export function awaitPreface(
  socket: Socket,
  { clock, isSecure }: { readonly clock: Clock; readonly isSecure: boolean },
  report: (outcome: PrefaceOutcome) => void,
): void {
  const expected = isSecure ? TLS_HANDSHAKE : PREFACE;
  let received: Buffer = Buffer.alloc(0);
  let isDone = false;
  const stop = (): void => {
    isDone = true;
    cancel();
    socket.off('readable', onReadable).off('close', stop);
  };
  const onTimeout = (): void => {
    if (isDone) return;
    stop();
    socket.destroy();
    report(received.length === 0 ? 'silent' : 'partial');
  };
  const onReadable = (): void => {
    const chunk = socket.read(socket.readableLength) as Buffer | null;
    if (chunk === null) return;
    received = Buffer.concat([received, chunk]);
    const isValid = received.subarray(0, expected.length).equals(expected.subarray(0, received.length));
    if (isValid && received.length < expected.length) return;
    stop();
    if (isValid) socket.unshift(received);
    else if (HTTP1.test(received.toString('latin1', 0, HTTP1_BYTES)))
      socket.end(wrongPortResponse(isSecure), () => socket.destroy());
    else socket.destroy();
    report(isValid ? 'valid' : 'invalid');
  };
  // Wait two more turns, so that data that arrived while this process was stalled is read first.
  const cancel = clock.after(PREFACE_TIMEOUT_MS, () => nextTurn(() => nextTurn(onTimeout)));
  socket.on('readable', onReadable).once('close', stop);
}

/** An HTTP/1.1 response for a client that dialed the wrong port. Closing silently would leave the user guessing. */
function wrongPortResponse(isSecure: boolean): string {
  const text =
    `this port speaks gRPC (HTTP/2${isSecure ? ' over TLS' : ''}); ` +
    `for HTTP/1.1, use the node's HTTP or admin port\n`;
  const head = [
    'HTTP/1.1 400 Bad Request',
    'content-type: text/plain; charset=utf-8',
    `content-length: ${text.length}`,
    'connection: close',
  ];
  return `${head.join('\r\n')}\r\n\r\n${text}`;
}
