import { connect, createServer, type Socket } from 'node:net';
import { type Clock, systemClock } from '../base/clock.js';
import { systemRandom } from '../base/random.js';
import { splitAddress } from '../model/address.js';

/** How long the way may take, in ms. */
const REACH_LIMIT_MS = 1_000;

/**
 * Whether who dials `address` comes to a process of this machine that listens on `listen`: a container's port, a balancer or a proxy may lead there. Listens
 * for that long itself. True also where it cannot listen: whoever needs the address says why.
 */
export async function leadsHere(address: string, listen: string, clock: Clock = systemClock): Promise<boolean> {
  const word = Buffer.from(systemRandom.id128());
  const sockets = new Set<Socket>();
  const keep = (socket: Socket): Socket => {
    sockets.add(socket);
    return socket.on('error', () => socket.destroy());
  };
  const server = createServer();
  const isReached = await new Promise<boolean>((resolve) => {
    const cancel = clock.after(REACH_LIMIT_MS, () => resolve(false));
    const settle = (found: boolean): void => {
      cancel();
      resolve(found);
    };
    server.once('error', () => settle(true));
    server.on('connection', (socket) => {
      let heard = Buffer.alloc(0);
      keep(socket).on('data', (chunk: Buffer) => {
        heard = Buffer.concat([heard, chunk]);
        if (heard.equals(word)) settle(true);
        else if (heard.length >= word.length) socket.destroy();
      });
    });
    server.listen(endOf(listen), () => {
      const socket = keep(connect(endOf(address), () => socket.write(word)));
      socket.once('close', () => settle(false));
    });
  });
  for (const socket of sockets) socket.destroy();
  if (server.listening) await new Promise<void>((resolve) => void server.close(() => resolve()));
  return isReached;
}

function endOf(address: string): { readonly host: string; readonly port: number } {
  const { host, port } = splitAddress(address);
  return { host: host.replace(/^\[|\]$/g, ''), port };
}
