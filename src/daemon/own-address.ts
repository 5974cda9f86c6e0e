import { connect, createServer, isIP, type Socket } from 'node:net';
import { type NetworkInterfaceInfo, networkInterfaces } from 'node:os';
import { type Clock, systemClock } from '../base/clock.ts';
import { hasCode } from '../base/errors.ts';
import { systemRandom } from '../base/random.ts';
import type { NodeConfig } from '../config/config.ts';
import { bareHostOf, isDialable, isLoopback, isWildcard, splitAddress } from '../model/address.ts';

/** How long the probe may take after its lookup, which the system's resolver limits. */
const PROBE_LIMIT_MS = 4_000;

/**
 * Whether a connection to `address` arrives at `listen` on this machine, for example through a container port, load
 * balancer or proxy. The probe briefly listens there itself. It also returns true if it cannot listen, so that the real
 * server reports that error.
 */
export async function isForwardedTo(address: string, listen: string, clock: Clock = systemClock): Promise<boolean> {
  const nonce = Buffer.from(systemRandom.id128());
  const sockets = new Set<Socket>();
  const track = (socket: Socket): Socket => {
    sockets.add(socket);
    return socket.on('error', () => socket.destroy());
  };
  const server = createServer();
  const isReached = await new Promise<boolean>((resolve) => {
    let cancel: (() => void) | undefined;
    const startTimer = (): void => {
      cancel = clock.after(PROBE_LIMIT_MS, () => resolve(false));
    };
    const settle = (found: boolean): void => {
      cancel?.();
      resolve(found);
    };
    server.once('error', () => settle(true));
    server.on('connection', (socket) => {
      let received = Buffer.alloc(0);
      track(socket).on('data', (chunk: Buffer) => {
        received = Buffer.concat([received, chunk]);
        if (received.equals(nonce)) settle(true);
        else if (received.length >= nonce.length) socket.destroy();
      });
    });
    server.listen(socketOptions(listen), () => {
      const socket = track(connect(socketOptions(address), () => socket.write(nonce)));
      if (isIP(bareHostOf(address)) === 0) socket.once('lookup', startTimer);
      else startTimer();
      socket.once('close', () => settle(false));
    });
  });
  for (const socket of sockets) socket.destroy();
  if (server.listening) await new Promise<void>((resolve) => void server.close(() => resolve()));
  return isReached;
}

/** Whether the host of `host:port` is certainly an address of this machine. It looks up no name. */
export function isLocalAddress(address: string): boolean {
  return isLoopback(address) || ownAddresses().some((own) => own.address === bareHostOf(address));
}

/** Maps the advertised addresses of a process's nodes to their listeners, because a NAT may not loop back. */
export function localRoutesOf(configs: readonly NodeConfig[]): ReadonlyMap<string, string> {
  const routes = new Map<string, string>();
  for (const { advertise, listen } of configs.filter((config) => config.role !== 'gateway'))
    if (advertise !== undefined && isDialable(listen))
      routes.set(advertise, isWildcard(listen) ? `127.0.0.1:${splitAddress(listen).port}` : listen);
  return routes;
}

/** The IP addresses of this machine, or none if a sandbox hides them. */
export function ownAddresses(): NetworkInterfaceInfo[] {
  try {
    return Object.values(networkInterfaces()).flatMap((entries) => entries ?? []);
  } catch (error) {
    if (hasCode(error, 'ERR_SYSTEM_ERROR')) return [];
    throw error;
  }
}

function socketOptions(address: string): { readonly host?: string; readonly port: number } {
  const { host, port } = splitAddress(address);
  return host === '*' ? { port } : { host: bareHostOf(address), port };
}
