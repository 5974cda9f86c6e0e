import { assert } from '../base/assert.ts';
import { invalid, SeqError } from '../base/errors.ts';
import { isWildcard } from '../model/address.ts';
import { checkGeometry } from '../model/geometry.ts';
import { checkElection, checkLeaseTerms, DEFAULT_LEASE_TERMS, defaultLeaseMsOf } from '../model/lease.ts';
import { portKeysOf } from './ports.ts';
import {
  type AllocSettings,
  type GatewaySettings,
  INITIAL_MEMBER_ID_MAX,
  HEARTBEATS_PER_ELECTION_MIN,
  SEED_STORES_MAX,
  type StoreSettings,
} from './schema.ts';
import { checkExposure } from './tls.ts';
import { checkWorkers } from './workers.ts';

/**
 * A check that spans several keys. It throws INVALID_ARGUMENT with a message that begins with the most relevant key,
 * whose line is then reported. A rule is skipped if it needs one of `invalidKeys`.
 */
export type ConfigRule<Settings> = (settings: Settings, invalidKeys: ReadonlySet<string>) => void;

type MemberSettings = StoreSettings['members'][number];

const storeRule = ruleFactory<StoreSettings>();
const allocRule = ruleFactory<AllocSettings>();
const gatewayRule = ruleFactory<GatewaySettings>();
const SERVICE_PORTS = portKeysOf('gateway').filter((key) => key !== 'adminListen');

export const STORE_RULES: readonly ConfigRule<StoreSettings>[] = [
  storeRule(['join', 'nodeId'], ({ join, nodeId }) => {
    if (join && nodeId !== undefined)
      throw invalid(`nodeId: a store with join: true picks its own id, so leave the key out, got ${nodeId}`);
    if (!join && nodeId === undefined)
      throw invalid('nodeId: is required, unless this store joins a cluster that exists (join: true)');
  }),
  storeRule(['join', 'members'], ({ join, members: { length } }) => {
    if (join && (length < 1 || length > SEED_STORES_MAX))
      throw invalid(`members: with join: true, list 1 to ${SEED_STORES_MAX} stores of the cluster, got ${length}`);
    if (!join && ![1, 3, 5].includes(length)) throw invalid(`members: a set must have 1, 3 or 5 voters, got ${length}`);
  }),
  ...(['id', 'name', 'peerAddress', 'address'] as const).map((key) =>
    storeRule(['members'], ({ members }) => {
      const values = members.map((member) => member[key]);
      const duplicate = values.find((value, index) => values.indexOf(value) !== index);
      if (duplicate !== undefined) throw invalid(`members: every ${key} must be unique, got ${duplicate} twice`);
    }),
  ),
  storeRule(['join', 'members'], ({ join, members }) => {
    const large = join ? undefined : members.find(({ id }) => id > INITIAL_MEMBER_ID_MAX);
    if (large !== undefined)
      throw invalid(
        `members: the id of an initial member must be at most ${INITIAL_MEMBER_ID_MAX}, got ${large.id}; ` +
          'larger ones belong to stores that join',
      );
  }),
  storeRule(['join', 'members', 'nodeId'], ({ join, members, nodeId }) => {
    if (!join && nodeId !== undefined && members.length > 0 && ownEntry({ members, nodeId }) === undefined)
      throw invalid(`nodeId: must be the id of one of the members, got ${nodeId}`);
  }),
  storeRule(['join', 'members', 'nodeId', 'name'], ({ join, members, nodeId, name }) => {
    const own = join ? undefined : ownEntry({ members, nodeId });
    if (own !== undefined && own.name !== name)
      throw invalid(`name: must be that of member ${own.id}, '${own.name}', got '${name}'`);
  }),
  ...(['advertise', 'peerAdvertise'] as const).map((key) =>
    storeRule(['join', 'members', 'nodeId', key], ({ join, members, nodeId, [key]: given }) => {
      if (join && given === undefined)
        throw invalid(`${key}: is required with join: true, because members does not give this store's address`);
      const listed = join
        ? undefined
        : ownEntry({ members, nodeId })?.[key === 'advertise' ? 'address' : 'peerAddress'];
      if (given !== undefined && listed !== undefined && given !== listed)
        throw invalid(`${key}: must be what the members list has for this node, ${listed}, got ${given}`);
    }),
  ),
  storeRule(['geometry'], ({ geometry }) => withKeyPrefix('geometry', () => checkGeometry(geometry))),
  storeRule(['lease', 'drift', 'leaseMargin'], ({ lease = DEFAULT_LEASE_TERMS.leaseMs, drift, leaseMargin }) =>
    checkLeaseTerms({ leaseMs: lease, driftPpm: drift, marginMs: leaseMargin }),
  ),
  storeRule(['heartbeat', 'election'], ({ heartbeat, election }) => {
    if (heartbeat * HEARTBEATS_PER_ELECTION_MIN <= election) return;
    throw invalid(
      `heartbeat: must be at least 1ms, and ${HEARTBEATS_PER_ELECTION_MIN} of them must fit in election: ` +
        `${heartbeat}ms x ${HEARTBEATS_PER_ELECTION_MIN} > ${election}ms`,
    );
  }),
  storeRule(['lease', 'election'], (settings) =>
    withKeyPrefix('lease', () =>
      checkElection({ leaseMs: leaseMsOf(settings), electionMaxMs: electionMaxOf(settings.election) }),
    ),
  ),
  ...exposureRules(portKeysOf('store')),
];

export const ALLOC_RULES: readonly ConfigRule<AllocSettings>[] = [
  allocRule(['listen', 'advertise'], ({ listen, advertise }) => {
    if (advertise === undefined && isWildcard(listen))
      throw invalid(`advertise: is required when listen is a wildcard, got listen ${listen}`);
  }),
  ...exposureRules(portKeysOf('alloc')),
  allocRule(['workers', 'name', 'advertise', 'dataDir', ...portKeysOf('alloc')], checkWorkers),
];

export const GATEWAY_RULES: readonly ConfigRule<GatewaySettings>[] = [
  gatewayRule(SERVICE_PORTS, (settings) => {
    if (SERVICE_PORTS.every((key) => settings[key] === undefined))
      throw invalid(`a gateway needs one of ${SERVICE_PORTS.join(', ')}, got none`);
  }),
  ...exposureRules(portKeysOf('gateway')),
];

function exposureRules<Key extends string>(keys: readonly Key[]) {
  const rule = ruleFactory<
    { readonly [Port in Key]?: string | undefined } & { readonly insecure: boolean; readonly tls?: object | undefined }
  >();
  return keys.map((key) =>
    rule([key, 'insecure', 'tls'], ({ [key]: address, insecure, tls }) =>
      checkExposure({ key, address, isProtected: tls !== undefined }, insecure),
    ),
  );
}

/** The longest election timeout, given the shortest. */
export function electionMaxOf(electionMinMs: number): number {
  return electionMinMs * 2;
}

/**
 * The lease of a cluster bootstrapped with these settings. Unless set explicitly, it grows with the election timeout.
 */
export function leaseMsOf({ lease, election }: Pick<StoreSettings, 'lease' | 'election'>): number {
  return lease ?? defaultLeaseMsOf({ electionMaxMs: electionMaxOf(election) });
}

/** The addresses that a store with valid settings advertises. An initial member takes them from its `members` entry. */
export function advertisedAddresses({
  join,
  members,
  nodeId,
  advertise,
  peerAdvertise,
}: StoreSettings): Pick<MemberSettings, 'address' | 'peerAddress'> {
  const own = join ? undefined : ownEntry({ members, nodeId });
  const [address, peerAddress] = [own?.address ?? advertise, own?.peerAddress ?? peerAdvertise];
  assert(address !== undefined && peerAddress !== undefined, 'a valid store config has both advertised addresses');
  return { address, peerAddress };
}

function ownEntry({ members, nodeId }: Pick<StoreSettings, 'members' | 'nodeId'>): MemberSettings | undefined {
  return members.find(({ id }) => id === nodeId);
}

/** Makes rules that declare which keys they need, and are skipped if one of those keys is invalid. */
function ruleFactory<Settings>() {
  return <Key extends keyof Settings & string>(
    keys: readonly Key[],
    check: (settings: Pick<Settings, Key>) => void,
  ): ConfigRule<Settings> =>
    (settings, invalidKeys) => {
      if (!keys.some((key) => invalidKeys.has(key))) check(settings);
    };
}

/** Runs a check that is unaware of config files, and prefixes its error message with `key`. */
function withKeyPrefix(key: string, check: () => void): void {
  try {
    check();
  } catch (cause) {
    if (!(cause instanceof SeqError)) throw cause;
    throw cause.with({ message: `${key}: ${cause.message}` });
  }
}
