import { assert } from '../base/assert.js';
import { isWildcard } from '../model/address.js';
import { checkGeometry } from '../model/geometry.js';
import { checkElection, checkLeaseTerms, DEFAULT_LEASE_TERMS, defaultLeaseMsOf } from '../model/lease.js';
import { checkWorkers, type StoreMemberConfig } from './config.js';
import { invalid } from './fields.js';
import { underKey } from './keys.js';
import type { AllocSettings, StoreSettings } from './schema.js';
import { checkExposure } from './tls.js';

/** A follower must be able to miss heartbeats without calling an election. */
export const HEARTBEATS_PER_ELECTION_MIN = 3;
/** Ids above it are drawn by stores that join (data-dir.ts). */
export const FOUNDER_ID_MAX = 65_535;
/** Stores that a joiner may list to begin with; one that answers is enough. */
export const LISTED_MAX = 16;

/**
 * What ties several keys of a config file together. Throws INVALID_ARGUMENT with a message that begins with the key to look at first, for
 * config-problems.ts finds its line. `unread`: keys whose own value is no good; a rule that needs one of them says nothing.
 */
export type Rule<Settings> = (settings: Settings, unread: ReadonlySet<string>) => void;

const ofStore = needing<StoreSettings>();
const ofAlloc = needing<AllocSettings>();

export const STORE_RULES: readonly Rule<StoreSettings>[] = [
  ofStore(['join', 'nodeId'], ({ join, nodeId }) => {
    if (join && nodeId !== undefined) throw invalid(`nodeId: a store with join: true draws its own, so leave the key out, got ${nodeId}`);
    if (!join && nodeId === undefined) throw invalid('nodeId: is required, unless this store joins a cluster that exists (join: true)');
  }),
  ofStore(['join', 'members'], ({ join, members: { length } }) => {
    if (join && (length < 1 || length > LISTED_MAX))
      throw invalid(`members: with join: true 1 to ${LISTED_MAX} stores of the cluster, got ${length}`);
    if (!join && ![1, 3, 5].includes(length)) throw invalid(`members: a set has 1, 3 or 5 voters, got ${length}`);
  }),
  ...(['id', 'name', 'peerAddress', 'address'] as const).map((key) =>
    ofStore(['members'], ({ members }) => {
      const values = members.map((member) => member[key]);
      const twice = values.find((value, index) => values.indexOf(value) !== index);
      if (twice !== undefined) throw invalid(`members: every ${key} must be there once, got ${twice} twice`);
    }),
  ),
  ofStore(['join', 'members'], ({ join, members }) => {
    const large = join ? undefined : members.find(({ id }) => id > FOUNDER_ID_MAX);
    if (large !== undefined)
      throw invalid(`members: the id of a founder is at most ${FOUNDER_ID_MAX}, got ${large.id}; larger ones belong to stores that join`);
  }),
  ofStore(['join', 'members', 'nodeId'], ({ join, members, nodeId }) => {
    if (!join && nodeId !== undefined && members.length > 0 && entryOf({ members, nodeId }) === undefined)
      throw invalid(`nodeId: must be the id of one of the members, got ${nodeId}`);
  }),
  ofStore(['join', 'members', 'nodeId', 'name'], ({ join, members, nodeId, name }) => {
    const own = join ? undefined : entryOf({ members, nodeId });
    if (own !== undefined && own.name !== name) throw invalid(`name: must be that of member ${own.id}, '${own.name}', got '${name}'`);
  }),
  ...(['advertise', 'peerAdvertise'] as const).map((key) =>
    ofStore(['join', 'members', 'nodeId', key], ({ join, members, nodeId, [key]: given }) => {
      if (join && given === undefined) throw invalid(`${key}: is required with join: true, for no list says where this store is reached`);
      const listed = join ? undefined : entryOf({ members, nodeId })?.[key === 'advertise' ? 'address' : 'peerAddress'];
      if (given !== undefined && listed !== undefined && given !== listed)
        throw invalid(`${key}: must be what the members list has for this node, ${listed}, got ${given}`);
    }),
  ),
  ofStore(['geometry'], ({ geometry }) => underKey('geometry', () => checkGeometry(geometry))),
  ofStore(['lease', 'drift', 'leaseMargin'], ({ lease = DEFAULT_LEASE_TERMS.leaseMs, drift, leaseMargin }) =>
    checkLeaseTerms({ leaseMs: lease, driftPpm: drift, marginMs: leaseMargin }),
  ),
  ofStore(['heartbeat', 'election'], ({ heartbeat, election }) => {
    if (heartbeat * HEARTBEATS_PER_ELECTION_MIN <= election) return;
    throw invalid(
      `heartbeat: must be at least 1ms, and ${HEARTBEATS_PER_ELECTION_MIN} of them must fit in election: ` +
        `${heartbeat}ms x ${HEARTBEATS_PER_ELECTION_MIN} > ${election}ms`,
    );
  }),
  ofStore(['lease', 'election'], (settings) =>
    underKey('lease', () => checkElection({ leaseMs: leaseMsOf(settings), electionMaxMs: electionMaxOf(settings.election) })),
  ),
  ...(['listen', 'peerListen', 'adminListen'] as const).map((key) =>
    ofStore([key, 'insecure', 'tls'], ({ [key]: address, insecure, tls }) =>
      checkExposure({ key, address, isProtected: tls !== undefined }, insecure),
    ),
  ),
];

export const ALLOC_RULES: readonly Rule<AllocSettings>[] = [
  ofAlloc(['listen', 'advertise'], ({ listen, advertise }) => {
    if (advertise === undefined && isWildcard(listen)) throw invalid(`advertise: is required when listen is a wildcard, got listen ${listen}`);
  }),
  ...(['listen', 'adminListen', 'httpListen'] as const).map((key) =>
    ofAlloc([key, 'insecure', 'tls'], ({ [key]: address, insecure, tls }) =>
      checkExposure({ key, address, isProtected: tls !== undefined }, insecure),
    ),
  ),
  ofAlloc(['workers', 'name', 'listen', 'advertise', 'adminListen', 'httpListen', 'dataDir'], checkWorkers),
];

/** The longest wait before a store calls an election, of the shortest. */
export function electionMaxOf(electionMinMs: number): number {
  return electionMinMs * 2;
}

/** The lease of a cluster that is founded with these settings, in ms: a longer election makes it longer, unless the file says how long it is. */
export function leaseMsOf({ lease, election }: Pick<StoreSettings, 'lease' | 'election'>): number {
  return lease ?? defaultLeaseMsOf({ electionMaxMs: electionMaxOf(election) });
}

/** What others dial to reach a store whose settings keep the rules: of a founder its entry under `members`. */
export function reachOf({ join, members, nodeId, advertise, peerAdvertise }: StoreSettings): Pick<StoreMemberConfig, 'address' | 'peerAddress'> {
  const own = join ? undefined : entryOf({ members, nodeId });
  const [address, peerAddress] = [own?.address ?? advertise, own?.peerAddress ?? peerAdvertise];
  assert(address !== undefined && peerAddress !== undefined, 'a store whose config keeps the rules says where it is reached');
  return { address, peerAddress };
}

function entryOf({ members, nodeId }: Pick<StoreSettings, 'members' | 'nodeId'>): StoreMemberConfig | undefined {
  return members.find(({ id }) => id === nodeId);
}

/** A rule says what it needs, so that it is silent where that could not be read. */
function needing<Settings>() {
  return <Key extends keyof Settings & string>(keys: readonly Key[], check: (settings: Pick<Settings, Key>) => void): Rule<Settings> =>
    (settings, unread) => {
      if (!keys.some((key) => unread.has(key))) check(settings);
    };
}
