import { isIP } from 'node:net';
import { hasSavedCounters } from '../alloc/handoff/counters-file.ts';
import { KnownStoresFile } from '../alloc/known-stores.ts';
import { sleep } from '../base/clock.ts';
import type { AllocConfig } from '../config/config.ts';
import { bareHostOf, isWildcard } from '../model/address.ts';
import { ChannelPool } from '../rpc/client/channel-pool.ts';
import { tableFromWire } from '../rpc/codec/model.ts';
import { HealthCheckResponse_ServingStatus as Health, HealthService } from '../rpc/gen/grpc/health/v1/health.ts';
import { RouteServiceService } from '../rpc/gen/seqsvr/v1/seq.ts';
import { type FindNamesakeRequest, StoreServiceService } from '../rpc/gen/seqsvr/v1/store.ts';
import type { Transport } from '../rpc/transport.ts';
import { ownAddresses } from './own-address.ts';
import type { ProcessContext } from './process.ts';

/** The DNS of Kubernetes keeps an answer for 30 s, and takes a moment to learn the address of a new pod. */
export const DNS_CACHE_MS = 33_000;
const CHECK_EVERY_MS = 1_000;
const CHECK_CALL = { timeoutMs: 2_000 };
/** How long the others may serve no or only some sections. One check may fail by chance, and a takeover needs time. */
const OUTAGE_LIMIT_MS = { unowned: 0, none: CHECK_EVERY_MS / 2, some: 6_000 };
/** How long another process may serve under its name. Registration then refuses a clone, whose store does harm. */
const NAMESAKE_LIMIT_MS = 2_000;

/** What an AllocSvr can tell about where it runs. */
interface Machine {
  readonly addresses: readonly string[];
  readonly isPod: boolean;
}

/**
 * Delays the start of an AllocSvr whose name has moved to a new IP address, because sections that moved to it would be
 * out of reach while DNS caches have the old one. The wait ends early unless other AllocSvrs serve all sections,
 * and also if its name is taken. Returns the addresses to remember for the next start.
 */
export async function outlastDnsCaches(
  config: Pick<AllocConfig, 'name' | 'cluster' | 'stores' | 'listen' | 'advertise' | 'dataDir'>,
  { clock, log, wire }: Pick<ProcessContext, 'clock' | 'log'> & { readonly wire: Transport },
  machine: Machine = thisMachine(),
): Promise<readonly string[] | undefined> {
  const { listen, advertise = listen, dataDir, cluster } = config;
  const name = bareHostOf(advertise);
  if (isIP(name) !== 0 || name === 'localhost') return undefined;
  const addresses = isWildcard(listen) || isIP(bareHostOf(listen)) === 0 ? machine.addresses : [bareHostOf(listen)];
  const known = dataDir === undefined ? undefined : await new KnownStoresFile(dataDir).read();
  // Every new pod has a new address.
  const hasMoved = known?.hostAddresses?.some((address) => !addresses.includes(address)) ?? machine.isPod;
  // Sections wait only briefly for the AllocSvr that has saved their counters, and nobody serves them meanwhile.
  if (!hasMoved || (dataDir !== undefined && (await hasSavedCounters(dataDir)))) return addresses;
  log.write('info', 'awaitingDns', { name, waitMs: DNS_CACHE_MS });
  const pool = new ChannelPool({ clock, wire, targetAt: () => ({ cluster }) });
  const stores = [...new Set([...(known?.stores ?? []), ...config.stores])];
  const endMs = clock.nowMs() + DNS_CACHE_MS;
  for (let joinAtMs = endMs; clock.nowMs() < endMs;) {
    const served = await servedByOthers(pool, stores, config.name);
    if (served !== 'all' && served !== 'unknown')
      joinAtMs = Math.min(joinAtMs, clock.nowMs() + OUTAGE_LIMIT_MS[served]);
    else if (served === 'all' && (await isNameTaken(pool, stores, { allocId: config.name, address: advertise })))
      joinAtMs = Math.min(joinAtMs, clock.nowMs() + NAMESAKE_LIMIT_MS);
    else joinAtMs = endMs;
    if (clock.nowMs() >= joinAtMs) break;
    await sleep(clock, CHECK_EVERY_MS);
  }
  pool.close();
  return addresses;
}

/** 'some' includes a live AllocSvr that has yet to take over. 'unknown' means that no store replied. */
async function servedByOthers(
  pool: ChannelPool,
  stores: readonly string[],
  ownName: string,
): Promise<keyof typeof OUTAGE_LIMIT_MS | 'all' | 'unknown'> {
  const routes = stores.map((store) =>
    pool.to(store).call(RouteServiceService.getRoute, { setsVersion: 0n }, CHECK_CALL),
  );
  const route = await Promise.any(routes).catch(() => undefined);
  if (route?.routing === undefined) return 'unknown';
  const { allocs, runs } = tableFromWire(route.routing);
  if (runs.every(({ alloc }) => alloc === undefined)) return 'unowned';
  const checks = allocs.map(async ({ id, address }) =>
    id === ownName ? undefined : pool.to(address).call(HealthService.check, { service: '' }, CHECK_CALL),
  );
  const replies = await Promise.allSettled(checks);
  const isServing = replies.map((reply) => reply.status === 'fulfilled' && reply.value?.status === Health.SERVING);
  if (!isServing.includes(true)) return 'none';
  return runs.every(({ alloc }) => isServing[alloc ?? -1]) ? 'all' : 'some';
}

/** Asks the stores, because a clone may resolve its host name to itself. */
async function isNameTaken(pool: ChannelPool, stores: readonly string[], own: FindNamesakeRequest): Promise<boolean> {
  const replies = await Promise.allSettled(
    stores.map((store) => pool.to(store).call(StoreServiceService.findNamesake, own, CHECK_CALL)),
  );
  return replies.some((reply) => reply.status === 'fulfilled' && reply.value.isServing === true);
}

/** IPv6 addresses are left out, because a machine that stays in place changes its temporary ones. */
function thisMachine(): Machine {
  const all = ownAddresses();
  return {
    addresses: all.filter(({ family, internal }) => family === 'IPv4' && !internal).map(({ address }) => address),
    isPod: process.env['KUBERNETES_SERVICE_HOST'] !== undefined,
  };
}
