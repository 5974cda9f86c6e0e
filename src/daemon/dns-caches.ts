import { isIP } from 'node:net';
import { networkInterfaces } from 'node:os';
import { hasSavedCounters } from '../alloc/handoff/counters-file.js';
import { KnownStoresFile } from '../alloc/known-stores.js';
import { sleep } from '../base/clock.js';
import type { AllocConfig } from '../config/config.js';
import { bareHostOf, isWildcard } from '../model/address.js';
import type { ProcessContext } from './process.js';

/** The DNS of Kubernetes keeps an answer for 30 s, and takes a moment to learn the address of a new pod. */
export const DNS_CACHE_MS = 33_000;

/** What an AllocSvr can tell about where it runs. */
interface Machine {
  readonly addresses: readonly string[];
  readonly isPod: boolean;
}

/**
 * Delays the start of an AllocSvr whose name has moved to a new IP address, because sections that moved to it would be
 * out of reach while DNS caches have the old one. Returns the addresses to remember for the next start.
 */
export async function outlastDnsCaches(
  { listen, advertise = listen, dataDir }: Pick<AllocConfig, 'listen' | 'advertise' | 'dataDir'>,
  { clock, log }: Pick<ProcessContext, 'clock' | 'log'>,
  machine: Machine = thisMachine(),
): Promise<readonly string[] | undefined> {
  const name = bareHostOf(advertise);
  if (isIP(name) !== 0 || name === 'localhost') return undefined;
  const addresses = isWildcard(listen) || isIP(bareHostOf(listen)) === 0 ? machine.addresses : [bareHostOf(listen)];
  const former = dataDir === undefined ? undefined : (await new KnownStoresFile(dataDir).read())?.hostAddresses;
  // Every new pod has a new address.
  const hasMoved = former?.some((address) => !addresses.includes(address)) ?? machine.isPod;
  // Sections wait only briefly for the AllocSvr that has saved their counters, and nobody serves them meanwhile.
  if (!hasMoved || (dataDir !== undefined && (await hasSavedCounters(dataDir)))) return addresses;
  log.write('info', 'awaitingDns', { name, waitMs: DNS_CACHE_MS });
  await sleep(clock, DNS_CACHE_MS);
  return addresses;
}

/** IPv6 addresses are left out, because a machine that stays in place changes its temporary ones. */
function thisMachine(): Machine {
  const all = Object.values(networkInterfaces()).flatMap((entries) => entries ?? []);
  return {
    addresses: all.filter(({ family, internal }) => family === 'IPv4' && !internal).map(({ address }) => address),
    isPod: process.env['KUBERNETES_SERVICE_HOST'] !== undefined,
  };
}
