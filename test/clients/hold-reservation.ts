import { once } from 'node:events';
import { connect, createServer, type Socket } from 'node:net';

/**
 * Starts a proxy that withholds the reply to the first SEQ.RESERVE until `until` settles. It then delivers the
 * reply, or with `isLost` cuts the connection. Returns a function that closes it.
 */
export async function holdFirstReservation(options: {
  port: number;
  targetPort: number;
  until: Promise<unknown>;
  isLost?: boolean;
}): Promise<() => Promise<void>> {
  const sockets: Socket[] = [];
  let hasHeld = false;
  const server = createServer((near) => {
    const far = connect(options.targetPort, '127.0.0.1');
    sockets.push(near, far);
    near.on('error', () => far.destroy()).pipe(far);
    far.on('error', () => near.destroy()).pipe(near);
    near.on('data', (bytes) => {
      if (hasHeld || !bytes.includes('SEQ.RESERVE')) return;
      hasHeld = true;
      far.pause();
      void Promise.allSettled([options.until]).then(() => (options.isLost ? near.destroy() : far.resume()));
    });
  });
  await once(server.listen(options.port, '127.0.0.1'), 'listening');
  return async () => {
    for (const socket of sockets) socket.destroy();
    await once(server.close(), 'close');
  };
}
