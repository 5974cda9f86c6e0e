import { isIP, SocketAddress } from 'node:net';
import type { z } from 'zod';
import { isLoopback, isWildcard, splitAddress } from '../model/address.ts';
import type { ConfigDocument, ConfigProblem, KeyPath } from './document.ts';
import { type ConfigKey, keysOf } from './keys.ts';
import type { StoreSettings } from './schema.ts';

/** Matches a shell, Windows or template variable. Config files do not expand variables. */
const PLACEHOLDER = /\$\{?[A-Za-z_]|%[A-Za-z_]+%|\{\{|<[^>]*>/;
/** Matches three digits after a point, which may be intended as thousands but parse as a fraction. */
const THOUSANDS = /^[-+]?\d{1,3}\.\d{3}$/;
/** A bare number below this was probably intended as a percentage: as ppm it would be better than any real clock. */
const PERCENT_MAX = 100;

/**
 * A check for each key type. It takes the value's source text and returns a warning, or `undefined` if there is none.
 */
const CHECKS: Readonly<Record<string, (written: string) => string | undefined>> = {
  path: (written) => {
    if (/^~([/\\]|$)/.test(written))
      return `names a folder called '~' and not a home directory, got '${written}'; write the whole path`;
    if (PLACEHOLDER.test(written))
      return `is used literally, because variables are not expanded, got '${written}'; write the whole path`;
    return written.includes('\uFFFD')
      ? `has characters that are not UTF-8, got '${written}'; save the file as UTF-8`
      : undefined;
  },
  'host:port': (written) => {
    const host = written.replace(/:\d+$/, '');
    if (PLACEHOLDER.test(host))
      return `is used literally, because variables are not expanded, got '${written}'; write the host itself`;
    return isHost(host) ? undefined : `'${host}' is neither a host name nor an IP address, got '${written}'`;
  },
  'whole number': (written) => {
    if (!THOUSANDS.test(written)) return undefined;
    return `is read as ${Number(written)}, got ${written}; write ${Number(written)} or ${written.replace('.', '')}`;
  },
  duration: (written) => {
    const [, number = '', unit = ''] = /^([\d.]+)([a-z]+)$/.exec(written) ?? [];
    if (!THOUSANDS.test(number) || !number.endsWith('.000')) return undefined;
    return (
      `is read as ${Number(number)}${unit}, got '${written}'; ` +
      `write ${Number(number)}${unit} or ${number.replace('.', '')}${unit}`
    );
  },
  share: (written) => {
    const [, number = '', unit = ''] = /^([\d.]+)(%|ppm)?$/.exec(written) ?? [];
    if (unit === '' && Number(number) > 0 && Number(number) < PERCENT_MAX)
      return `a number without a unit is parts per million, got ${written}; write the unit, such as '1%' or '10000ppm'`;
    if (unit !== 'ppm' || !THOUSANDS.test(number)) return undefined;
    return (
      `is read as ${Number(number)}ppm, got '${written}'; ` +
      `write ${Number(number)}ppm or ${number.replace('.', '')}ppm`
    );
  },
};

/** A value that parses but is probably a mistake. */
export interface ConfigWarning extends ConfigProblem {
  /** The value is an address that cannot work. `config check` and a new store reject it; other nodes only log it. */
  readonly isUnusable?: true;
  /** Set if the address does work when connections to `address` are forwarded to `listen`. */
  readonly way?: { readonly address: string; readonly listen: string };
}

export function unusableAddresses(warnings: readonly ConfigWarning[]): ConfigWarning[] {
  return warnings.filter(({ isUnusable }) => isUnusable);
}

/** Finds the values that parse but are probably mistakes. */
export function valueWarnings(schema: z.ZodObject, raw: unknown, document: ConfigDocument): ConfigWarning[] {
  return valuesIn(keysOf(schema), raw, []).flatMap(({ path, type }) => {
    const written = document.sourceAt(path);
    const warning = written === undefined ? undefined : CHECKS[type]?.(written);
    if (warning === undefined) return [];
    return [{ ...document.problem(path, warning), ...(type === 'host:port' && { isUnusable: true }) }];
  });
}

/**
 * Warns if an initial member does not listen on the address in its `members` entry, because the stores could then never
 * connect. Setting `advertise` declares that the address is forwarded and silences the warning.
 */
export function addressWarnings(settings: StoreSettings, document: ConfigDocument): ConfigWarning[] {
  const { join, members, nodeId } = settings;
  const index = members.findIndex(({ id }) => id === nodeId);
  const own = members[index];
  if (join || own === undefined) return [];
  const listeners = [
    { key: 'listen', listed: 'address', advertise: 'advertise' },
    { key: 'peerListen', listed: 'peerAddress', advertise: 'peerAdvertise' },
  ] as const;
  return listeners
    .filter(({ key, listed, advertise }) => settings[advertise] === undefined && !mayReach(own[listed], settings[key]))
    .map(({ key, listed, advertise }) => ({
      ...document.problem(
        ['members', index, listed],
        `others dial ${own[listed]}, and this store listens on ${settings[key]} (${key}): correct one of them, ` +
          `or set '${advertise}: ${own[listed]}' if the address is forwarded`,
      ),
      isUnusable: true,
      way: { address: own[listed], listen: settings[key] },
    }));
}

/**
 * Whether dialling `address` could reach `listen`. A host name is assumed to be a non-loopback address of this machine.
 */
function mayReach(address: string, listen: string): boolean {
  const [dialled, listening] = [splitAddress(address), splitAddress(listen)];
  if (dialled.port !== listening.port) return false;
  if (isWildcard(listen)) return true;
  if (isLoopback(listen) || isLoopback(address)) return isLoopback(listen) && isLoopback(address);
  const [one, other] = [canonicalIp(dialled.host), canonicalIp(listening.host)];
  return one === undefined || other === undefined || one === other;
}

/** The canonical form of an IP address. `undefined` if `host` is not an IP address. */
function canonicalIp(host: string): string | undefined {
  const address = host.replace(/^\[(.*)\]$/, '$1');
  const family = isIP(address);
  return family === 0 ? undefined : new SocketAddress({ address, family: family === 4 ? 'ipv4' : 'ipv6' }).address;
}

/** A host of only digits and dots must be a valid IP address, so 10.0.0.256 is rejected. */
function isHost(host: string): boolean {
  if (host.startsWith('[') || /^[\d.]+$/.test(host)) return canonicalIp(host) !== undefined;
  return host === '*' || /^[\p{L}\p{N}_][\p{L}\p{M}\p{N}_.-]*$/u.test(host);
}

/** Lists the path and type of every value that the file gives for a known key. */
function valuesIn(
  keys: readonly ConfigKey[],
  raw: unknown,
  path: KeyPath,
): { readonly path: KeyPath; readonly type: string }[] {
  const given = new Map(typeof raw === 'object' && raw !== null ? Object.entries(raw) : []);
  return keys.flatMap((key) => {
    const own = [...path, key.name];
    const value = given.get(key.name);
    if (value === undefined || value === null) return [];
    if (key.type === 'keys') return valuesIn(key.below, value, own);
    if (key.type !== 'list') return [{ path: own, type: key.type }];
    const items = Array.isArray(value) ? value : [];
    return items.flatMap((item: unknown, index) =>
      key.below.length > 0
        ? valuesIn(key.below, item, [...own, index])
        : [{ path: [...own, index], type: key.item?.type ?? '' }],
    );
  });
}
