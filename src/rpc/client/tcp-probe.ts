import { connect, isIP } from 'node:net';
import type { Clock } from '../../base/clock.ts';
import { bareHostOf, isDialable, splitAddress } from '../../model/address.ts';
import { processHosts } from './host-cache.ts';
import { afterReading } from './keepalive.ts';

/** Leaves time for TCP to repeat a lost first packet. */
export const PROBE_TIMEOUT_MS = 1_500;

/**
 * Whether `host:port` accepts a TCP connection. The kernel does that even for an overloaded process or one with an
 * expired certificate. A name's last known addresses are used, so a DNS outage fails no probe. Never rejects.
 */
export async function acceptsConnection(address: string, clock: Clock): Promise<boolean> {
  if (!isDialable(address)) return false;
  const host = bareHostOf(address);
  const { port } = splitAddress(address);
  if (isIP(host) !== 0) return tryConnect({ host, port }, clock);
  const known = processHosts.lastOf(host);
  const outcomes = await Promise.all((known?.ok ? known.value : []).map((ip) => tryConnect({ host: ip, port }, clock)));
  if (outcomes.includes(true)) return true;
  // The name may have moved.
  void processHosts.lookUp(host);
  return false;
}

function tryConnect(target: { readonly host: string; readonly port: number }, clock: Clock): Promise<boolean> {
  return new Promise((resolve) => {
    const finish = (isAccepted: boolean): void => {
      cancel();
      socket.destroy();
      resolve(isAccepted);
    };
    const cancel = afterReading(clock, PROBE_TIMEOUT_MS, () => finish(false));
    const socket = connect(target, () => finish(true)).on('error', () => finish(false));
  });
}
