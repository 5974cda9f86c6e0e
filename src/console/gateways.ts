import type { Clock } from '../base/clock.ts';
import { SeqError, show } from '../base/errors.ts';
import { isWildcard, splitAddress } from '../model/address.ts';
import { parseName } from '../model/ids.ts';
import { ANNOUNCED_COUNT_MAX, HOLDER_LENGTH_MAX } from '../rpc/auth/expiry.ts';
import type { GatewayStatus } from '../rpc/gen/seqsvr/v1/admin.ts';
import { type CheckInRequest, type CheckInResponse, ConsoleServiceService } from '../rpc/gen/seqsvr/v1/console.ts';
import type { Handlers, Service } from '../rpc/server/service.ts';

/** How often a gateway reports to each store. */
export const CHECK_IN_EVERY_MS = 2_000;
/** A gateway counts as silent once it has missed two reports. */
export const SILENT_AFTER_MS = 3 * CHECK_IN_EVERY_MS;
/** A gateway that died is listed for this long. Nobody removes it, because it is no member of the cluster. */
export const FORGET_AFTER_MS = 600_000;
/** Further gateways are rejected, unless one has fallen silent. */
export const GATEWAYS_MAX = 256;
/** The limit of a gateway's host, version and protocols together, and of each address, in characters. */
const TEXT_MAX = 400;
/** A gateway cuts the description of an alarm to this many characters. */
export const ALARM_TEXT_MAX = 400;
/** The limit of all its alarms together, which leaves room for kinds that a later release adds. */
const ALARMS_TEXT_MAX = 4 * ALARM_TEXT_MAX;
/** A later time cannot be shown as a date. */
const UNIX_MS_MAX = 8.64e15;

/** The gateways that have checked in with one store. The list exists only in memory, for the console and alarms. */
export class GatewayList {
  readonly #clock: Clock;
  /** Ordered by `atMs`. */
  readonly #reports = new Map<string, { readonly atMs: number; readonly status: GatewayStatus }>();

  constructor(clock: Clock) {
    this.#clock = clock;
  }

  /** Throws INVALID_ARGUMENT for a malformed status, and RESOURCE_EXHAUSTED beyond GATEWAYS_MAX. */
  record(status: GatewayStatus): void {
    checkStatus(status);
    const atMs = this.#clock.nowMs();
    this.forget(status);
    const [oldest] = this.#reports.values();
    if (oldest !== undefined && this.#reports.size >= GATEWAYS_MAX) {
      if (atMs - oldest.atMs < SILENT_AFTER_MS)
        throw new SeqError('RESOURCE_EXHAUSTED', `a store must list at most ${GATEWAYS_MAX} gateways`);
      this.forget(oldest.status);
    }
    this.#reports.set(gatewayIdOf(status), { atMs, status });
  }

  forget(status: GatewayStatus): void {
    this.#reports.delete(gatewayIdOf(status));
  }

  list(): GatewayStatus[] {
    const nowMs = this.#clock.nowMs();
    return [...this.#reports.values()]
      .map(({ atMs, status }) => ({
        ...status,
        heardMsAgo: Math.floor(nowMs - atMs),
        // Alarms end with their process.
        alarms: nowMs - atMs < SILENT_AFTER_MS ? status.alarms : [],
      }))
      .filter(({ heardMsAgo }) => heardMsAgo < FORGET_AFTER_MS);
  }
}

/** Records the reports of gateways, and tells every caller the store's admin address, if it has one. */
export function consoleService(options: {
  readonly handlers: Handlers;
  readonly gateways: GatewayList;
  readonly adminAddress: () => string | undefined;
}): Service {
  const { handlers, gateways, adminAddress } = options;
  const checkIn = handlers.unary<CheckInRequest, CheckInResponse>(({ gateway, hasStopped }, { caller }) => {
    if (gateway !== undefined) gateways[hasStopped ? 'forget' : 'record'](withSourceHost(gateway, caller?.host ?? ''));
    return { adminAddress: adminAddress() ?? '' };
  });
  return { definition: ConsoleServiceService, implementation: { checkIn } };
}

/** A gateway that listens on a wildcard does not know its own address, and may advertise that of a load balancer. */
function withSourceHost(gateway: GatewayStatus, sourceHost: string): GatewayStatus {
  const { grpcAddress, advertise = '' } = gateway;
  if (grpcAddress === undefined) return gateway;
  if (Math.max(grpcAddress.length, advertise.length) > TEXT_MAX)
    throw new SeqError('INVALID_ARGUMENT', `an address of a gateway must have at most ${TEXT_MAX} characters`);
  if (!isWildcard(grpcAddress)) return gateway;
  const host = sourceHost.replace(/^::ffff:(?=.*\.)/, '');
  return { ...gateway, grpcAddress: `${/^[^[].*:/.test(host) ? `[${host}]` : host}:${splitAddress(grpcAddress).port}` };
}

/** A restarted gateway keeps its id. */
export function gatewayIdOf({ name, host }: Pick<GatewayStatus, 'name' | 'host'>): string {
  return `${name}@${host}`;
}

function checkStatus({ name, host, version, protocols, calls, alarms, expiring }: GatewayStatus): void {
  parseName(name, 'the name of a gateway');
  const text = [host, version, ...protocols].join(' ');
  if (text.length > TEXT_MAX)
    throw new SeqError(
      'INVALID_ARGUMENT',
      `host, version and protocols must have at most ${TEXT_MAX} characters, got ${show(text)}`,
    );
  if (alarms.map(({ kind, what }) => `${kind} ${what}`).join(' ').length > ALARMS_TEXT_MAX)
    throw new SeqError('INVALID_ARGUMENT', `the alarms of a gateway must have at most ${ALARMS_TEXT_MAX} characters`);
  if (alarms.some(({ sinceUnixMs, lastUnixMs }) => sinceUnixMs > UNIX_MS_MAX || lastUnixMs > UNIX_MS_MAX))
    throw new SeqError('INVALID_ARGUMENT', `the time of an alarm must be at most ${UNIX_MS_MAX} ms`);
  const { certificates = [] } = expiring ?? {};
  if (
    certificates.length > ANNOUNCED_COUNT_MAX ||
    certificates.some(({ holder, endUnixMs }) => holder.length > HOLDER_LENGTH_MAX || endUnixMs > UNIX_MS_MAX)
  )
    throw new SeqError(
      'INVALID_ARGUMENT',
      `a gateway must report at most ${ANNOUNCED_COUNT_MAX} certificates, ` +
        `with names of up to ${HOLDER_LENGTH_MAX} characters and times of up to ${UNIX_MS_MAX} ms`,
    );
  for (const count of [calls?.servedCount ?? 0, calls?.refusedCount ?? 0])
    if (!Number.isSafeInteger(count) || count < 0)
      throw new SeqError('INVALID_ARGUMENT', `a count of calls must be a whole number from 0, got ${count}`);
}
