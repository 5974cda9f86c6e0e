import { isIP, SocketAddress } from 'node:net';
import type { z } from 'zod';
import { isLoopback, isWildcard, splitAddress } from '../model/address.js';
import type { ConfigDocument, ConfigProblem, KeyPath } from './document.js';
import { type ConfigKey, keysOf } from './keys.js';
import type { StoreSettings } from './schema.js';

/** A variable of a shell, of Windows or of a template, which nobody fills in here. */
const PLACEHOLDER = /\$\{?[A-Za-z_]|%[A-Za-z_]+%|\{\{|<[^>]*>/;
/** Three digits behind a point: thousands to one reader, and a fraction to the program. */
const GROUPED = /^[-+]?\d{1,3}\.\d{3}$/;
/** Up to here a bare number may have been meant as per cent; as parts per million it is better than any clock. */
const PERCENT_MAX = 100;

/** What hardly means what it says, by the type of a key. `written`: as the file has it. Undefined: nothing is odd. */
const DOUBTS: Readonly<Record<string, (written: string) => string | undefined>> = {
  path: (written) => {
    if (/^~([/\\]|$)/.test(written)) return `names a folder called '~' and not a home, got '${written}'; write the whole path`;
    if (PLACEHOLDER.test(written)) return `is taken as it stands, for no variables are filled in, got '${written}'; write the whole path`;
    return written.includes('\uFFFD') ? `has letters that are not UTF-8, got '${written}'; save the file as UTF-8` : undefined;
  },
  'host:port': (written) => {
    const host = written.replace(/:\d+$/, '');
    if (PLACEHOLDER.test(host)) return `is taken as it stands, for no variables are filled in, got '${written}'; write the host itself`;
    return isHost(host) ? undefined : `'${host}' is no name of a host and no address, got '${written}'`;
  },
  'whole number': (written) => {
    if (!GROUPED.test(written)) return undefined;
    return `is read as ${Number(written)}, got ${written}; write ${Number(written)} or ${written.replace('.', '')}`;
  },
  duration: (written) => {
    const [, number = '', unit = ''] = /^([\d.]+)([a-z]+)$/.exec(written) ?? [];
    if (!GROUPED.test(number) || !number.endsWith('.000')) return undefined;
    return `is read as ${Number(number)}${unit}, got '${written}'; write ${Number(number)}${unit} or ${number.replace('.', '')}${unit}`;
  },
  share: (written) => {
    const [, number = '', unit = ''] = /^([\d.]+)(%|ppm)?$/.exec(written) ?? [];
    if (unit === '' && Number(number) > 0 && Number(number) < PERCENT_MAX)
      return `a number without a unit is parts per million, got ${written}; write the unit, such as '1%' or '10000ppm'`;
    if (unit !== 'ppm' || !GROUPED.test(number)) return undefined;
    return `is read as ${Number(number)}ppm, got '${written}'; write ${Number(number)}ppm or ${number.replace('.', '')}ppm`;
  },
};

/** Every value of a file that is taken, and hardly means what it says. */
export function doubtsOf(schema: z.ZodObject, raw: unknown, document: ConfigDocument): ConfigProblem[] {
  return valuesIn(keysOf(schema), raw, []).flatMap(({ path, type }) => {
    const written = document.writtenAt(path);
    const doubt = written === undefined ? undefined : DOUBTS[type]?.(written);
    return doubt === undefined ? [] : [document.problem(path, doubt)];
  });
}

/**
 * A founding store that listens elsewhere than its entry under `members` sends the others: it would found a cluster that never meets. Where
 * something between them forwards, `advertise` says that it is meant so.
 */
export function reachDoubts(settings: StoreSettings, document: ConfigDocument): ConfigProblem[] {
  const { join, members, nodeId } = settings;
  const at = members.findIndex(({ id }) => id === nodeId);
  const own = members[at];
  if (join || own === undefined) return [];
  const ways = [
    { key: 'listen', listed: 'address', advertise: 'advertise' },
    { key: 'peerListen', listed: 'peerAddress', advertise: 'peerAdvertise' },
  ] as const;
  return ways
    .filter(({ key, listed, advertise }) => settings[advertise] === undefined && !leadsTo(own[listed], settings[key]))
    .map(({ key, listed, advertise }) => ({
      ...document.problem(
        ['members', at, listed],
        `others dial ${own[listed]}, and this store listens on ${settings[key]} (${key}): correct one of them, ` +
          `or say '${advertise}: ${own[listed]}' when something forwards from one to the other`,
      ),
      way: { address: own[listed], listen: settings[key] },
    }));
}

/** May who dials `address` come to who listens on `listen`? Names are taken for addresses of this machine, though not for loopback. */
function leadsTo(address: string, listen: string): boolean {
  const [dialled, listening] = [splitAddress(address), splitAddress(listen)];
  if (dialled.port !== listening.port) return false;
  if (isWildcard(listen)) return true;
  if (isLoopback(listen) || isLoopback(address)) return isLoopback(listen) && isLoopback(address);
  const [one, other] = [literalOf(dialled.host), literalOf(listening.host)];
  return one === undefined || other === undefined || one === other;
}

/** In the one short form of an address. Undefined: it is a name. */
function literalOf(host: string): string | undefined {
  const address = host.replace(/^\[(.*)\]$/, '$1');
  const family = isIP(address);
  return family === 0 ? undefined : new SocketAddress({ address, family: family === 4 ? 'ipv4' : 'ipv6' }).address;
}

/** Digits and dots alone are an address, or nothing, such as 10.0.0.256. */
function isHost(host: string): boolean {
  if (host.startsWith('[') || /^[\d.]+$/.test(host)) return literalOf(host) !== undefined;
  return host === '*' || /^[\p{L}\p{N}_][\p{L}\p{M}\p{N}_.-]*$/u.test(host);
}

/** Every value of a file that a key takes, with the type of the key. */
function valuesIn(keys: readonly ConfigKey[], raw: unknown, path: KeyPath): { readonly path: KeyPath; readonly type: string }[] {
  const given = new Map(typeof raw === 'object' && raw !== null ? Object.entries(raw) : []);
  return keys.flatMap((key) => {
    const own = [...path, key.name];
    const value = given.get(key.name);
    if (value === undefined || value === null) return [];
    if (key.type === 'keys') return valuesIn(key.below, value, own);
    if (key.type !== 'list') return [{ path: own, type: key.type }];
    const items = Array.isArray(value) ? value : [];
    return items.flatMap((item: unknown, at) =>
      key.below.length > 0 ? valuesIn(key.below, item, [...own, at]) : [{ path: [...own, at], type: key.item?.type ?? '' }],
    );
  });
}
