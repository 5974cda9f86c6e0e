import { stringify } from 'yaml';
import type { ConfigKey } from '../../../src/config/keys.ts';

/** Below everything that a value may be at its least: an election of 3ms lets a lease be 50ms. */
const STORE = {
  role: 'store',
  name: 'store-1',
  cluster: '0123456789abcdef0123456789abcdef',
  dataDir: '/data',
  listen: '127.0.0.1:1',
  peerListen: '127.0.0.1:2',
  advertise: '10.0.0.1:1',
  peerAdvertise: '10.0.0.1:2',
  members: [{ id: 1, name: 'store-1', peerAddress: '10.0.0.1:2', address: '10.0.0.1:1' }],
  geometry: { firstUid: 100, lastUid: 1_099, uidsPerSection: 10 },
  lease: '9s',
  drift: '2%',
  leaseMargin: '200ms',
  keySlots: 1_024,
  writeTimeout: '20s',
  raiseBy: 7,
  jumpRate: 500,
  keepLogEntries: 8,
  awaitAllocs: 9,
  heartbeat: '1ms',
  election: '3ms',
  adminListen: '127.0.0.1:3',
  insecure: false,
  tls: { ca: 'ca', cert: 'cert', key: 'key', tokens: 'tokens', peer: { ca: 'ca', cert: 'cert', key: 'key' } },
} as const;
const ALLOC = {
  role: 'alloc',
  name: 'alloc-1',
  listen: '127.0.0.1:1000',
  advertise: '10.0.0.1:1000',
  zone: 'east',
  stores: ['10.0.0.1:7071'],
  renewEvery: '400ms',
  raiseAhead: '30s',
  strict: true,
  limits: {
    operationsPerSecond: 1,
    numbersPerSecond: 2,
    burst: '3s',
    rangeMax: 4_000,
    advanceMax: 5,
    uidLiftPerSecond: 6,
    sectionLiftPerSecond: 7,
  },
  dataDir: '/data',
  httpListen: '127.0.0.1:2000',
  workers: 2,
  adminListen: '127.0.0.1:3000',
  insecure: false,
  tls: { ca: 'ca', cert: 'cert', key: 'key', tokens: 'tokens' },
} as const;
const GATEWAY = {
  role: 'gateway',
  name: 'gateway-1',
  cluster: STORE.cluster,
  endpoints: ['10.0.0.1:7071'],
  listen: '127.0.0.1:1000',
  advertise: '10.0.0.1:1000',
  httpListen: '127.0.0.1:2000',
  adminListen: '127.0.0.1:3000',
  redisListen: '127.0.0.1:4000',
  limits: { operationsPerSecond: 1, numbersPerSecond: 2, burst: '3s' },
  insecure: false,
  tls: ALLOC.tls,
} as const;

export interface FullConfig {
  readonly role: 'store' | 'alloc' | 'gateway';
  readonly [key: string]: unknown;
}

/** Files with every key that the release knows, each with a value that is not its default where it can have one. */
export const FULL_CONFIGS: readonly FullConfig[] = [
  { ...STORE, nodeId: 1, standbys: ['alloc-1', 'alloc-2'] },
  { ...STORE, join: true },
  { ...ALLOC, cluster: STORE.cluster, redisListen: GATEWAY.redisListen, redisIgnoreExpire: true },
  { ...GATEWAY, redisIgnoreExpire: true },
];

/** Values as YAML text, by key type, that are probably mistakes. A release may have accepted them all the same. */
const DOUBTFUL: Readonly<Record<string, readonly string[]>> = {
  share: ['0.01', '1', '10.000ppm'],
  'whole number': ['10.000', '1e1', '0x10'],
  duration: ['10.000s', '0.5s', '10'],
  path: ['~/data', '$HOME/data', "'${DATA}'", "'<path>'", "'C:\\data'", "'a: [::1]:70 b'"],
  'host:port': ['localhost:7000', "'[::1]:7000'", "'*:7000'"],
};

/** The text of the config once for each top-level key and each doubtful value of its type. */
export function withDoubtfulValues(
  config: object,
  keys: readonly ConfigKey[],
): { readonly what: string; readonly text: string }[] {
  return keys.flatMap(({ name, type }) =>
    (DOUBTFUL[type] ?? []).map((value) => ({
      what: `${name}: ${value}`,
      text: `${stringify({ ...config, [name]: undefined })}${name}: ${value}\n`,
    })),
  );
}

/** The path of every key of a schema: `tls.peer.ca`, `members.id`. */
export function pathsOf(keys: readonly ConfigKey[], above = ''): string[] {
  return keys.flatMap(({ name, below }) => [`${above}${name}`, ...pathsOf(below, `${above}${name}.`)]);
}

/**
 * The same config once for each value at the edge of what a key takes, as the schema says it, with that value in its
 * place.
 */
export function atTheEdges(
  config: object,
  keys: readonly ConfigKey[],
): { readonly what: string; readonly config: object }[] {
  const given: Readonly<Record<string, unknown>> = { ...config };
  return keys.flatMap((key) => {
    const inside = given[key.name];
    if (inside === undefined) return [];
    if (key.type === 'keys')
      return atTheEdges(inside as object, key.below).map(({ what, config: part }) => ({
        what: `${key.name}.${what}`,
        config: { ...given, [key.name]: part },
      }));
    return edgesOf(key).map((value) => ({
      what: `${key.name}: ${String(value)}`,
      config: { ...given, [key.name]: value },
    }));
  });
}

/** Keys without which the others of a founder, a joiner or a gateway mean nothing. */
const KINDS = ['nodeId', 'join', 'listen', 'advertise', 'peerAdvertise'];
/** The longest that went with what the released program takes for granted where a file says nothing. */
const LONGEST_WITH_DEFAULTS = { election: '749ms', heartbeat: '166ms' };

/**
 * A config with what it must have, and again with each of its other keys alone: rules that tie keys together then meet
 * the defaults.
 */
export function oneByOne(
  config: object,
  keys: readonly ConfigKey[],
): { readonly what: string; readonly config: object }[] {
  const needed = keys.filter(({ name, isRequired }) => isRequired || KINDS.includes(name)).map(({ name }) => name);
  const bare = Object.fromEntries(Object.entries(config).filter(([name]) => needed.includes(name)));
  const others = Object.entries({
    ...config,
    ...(keys.some(({ name }) => name === 'election') ? LONGEST_WITH_DEFAULTS : {}),
  });
  return [
    { what: 'no more than it must have', config: bare },
    ...others
      .filter(([name]) => !needed.includes(name))
      .map(([name, value]) => ({ what: `${name} alone`, config: { ...bare, [name]: value } })),
  ];
}

function edgesOf({ type, range }: ConfigKey): unknown[] {
  if (type === 'true or false') return [true, false];
  const [, least, most] = /^(?:at least )?([\d.]+\w*%?)(?: to ([\d.]+\w*%?))?/.exec(range) ?? [];
  if (least === undefined || !['whole number', 'duration', 'share'].includes(type)) return [];
  const edges = [least, ...(most === undefined ? [] : [most])];
  // Numbers that a double would change stand in quotes.
  return type === 'whole number'
    ? edges.map((edge) => (Number.isSafeInteger(Number(edge)) ? Number(edge) : edge))
    : edges.map((edge) => (edge === '0' ? '0ppm' : edge));
}
