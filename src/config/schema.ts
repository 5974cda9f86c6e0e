import { z } from 'zod';
import { type BurnLimits, DEFAULT_BURN_LIMITS as burns, FREE_COUNT_MAX, type Limits } from '../alloc/api/limits.js';
import { DEFAULT_RAISE_AHEAD_MS, RAISE_AHEAD_MAX_MS, RAISE_AHEAD_MIN_MS } from '../alloc/counters/preallocator.js';
import { show } from '../base/errors.js';
import { DEFAULT_GEOMETRY, SECTIONS_MAX, UIDS_PER_SECTION_MAX } from '../model/geometry.js';
import { parseName, UID_MAX } from '../model/ids.js';
import { DEFAULT_LEASE_TERMS, DEFAULT_RENEW_EVERY_MS, DRIFT_MAX_PPM, LEASE_MAX_MS, LEASE_MIN_MS, MARGIN_MAX_MS } from '../model/lease.js';
import * as fields from './fields.js';
import { FOUNDER_ID_MAX, HEARTBEATS_PER_ELECTION_MIN, LISTED_MAX } from './rules.js';
import { allocTls, storeTls } from './tls.js';

/** `geometry` of a store's config file. Whether the parts fit together is for checkGeometry(). */
export const geometrySchema = z.strictObject({
  firstUid: fields.bigintOr(DEFAULT_GEOMETRY.firstUid, { from: 0n, to: UID_MAX }).describe('First uid of the set, inclusive.'),
  lastUid: fields.bigintOr(DEFAULT_GEOMETRY.lastUid, { from: 0n, to: UID_MAX }).describe('Last uid of the set, inclusive.'),
  uidsPerSection: fields
    .integerOr(DEFAULT_GEOMETRY.uidsPerSection, { from: 1, to: UIDS_PER_SECTION_MAX })
    .describe(`Neighbouring uids that share one max_seq. A set has at most ${SECTIONS_MAX} sections.`),
});

const OPERATIONS_MAX = 1_000_000_000;
/** Numbers are counted where they are exact. */
const NUMBERS_MAX = 1_000_000_000_000;
const BURST_MS = 1_000;
const BURST_MAX_MS = 60_000;

/** The key `limits` of an AllocSvr's config file. */
export const limitsSchema = z.strictObject({
  operationsPerSecond: fields
    .integerOr(0, { from: 0, to: OPERATIONS_MAX })
    .describe('Operations a second of one caller. More is answered with RESOURCE_EXHAUSTED. 0: no limit.'),
  numbersPerSecond: fields
    .integerOr(0, { from: 0, to: NUMBERS_MAX })
    .describe('Numbers a second of one caller: a range takes many at once, and each raise of max_seq is sized by them. 0: no limit.'),
  burst: fields.durationOr(BURST_MS, { fromMs: 1, toMs: BURST_MAX_MS }).describe('As much as this time brings may come at once.'),
  rangeMax: fields
    .integerOr(burns.rangeMax, { from: FREE_COUNT_MAX, to: burns.rangeMax })
    .describe('Numbers that one call may take for one uid. More is answered with INVALID_ARGUMENT.'),
  advanceMax: fields
    .integerOr(burns.advanceMax, { from: 1, to: burns.advanceMax })
    .describe('How far one `advance` may lift a counter. Further is answered with INVALID_ARGUMENT.'),
  uidLiftPerSecond: fields
    .integerOr(burns.uidLiftPerSecond, { from: 0, to: NUMBERS_MAX })
    .describe(
      `Numbers a second by which ranges above ${FREE_COUNT_MAX} and advances may lift one uid; after a rest, those of 9 hours at once. 0: no limit.`,
    ),
  sectionLiftPerSecond: fields
    .integerOr(burns.sectionLiftPerSecond, { from: 0, to: NUMBERS_MAX })
    .describe(
      'The same for the highest counter of a section, up to which a crash lifts all others. The default ends a counter in 136 years. 0: no limit.',
    ),
});

export function toLimits({ burst, ...others }: z.infer<typeof limitsSchema>): Limits & BurnLimits {
  return { ...others, burstMs: burst };
}

/** How far one raise lifts max_seq unless configured (the article's step); more than the maximum only wastes numbers. */
export const DEFAULT_RAISE_BY = 10_000n;
const RAISE_BY_MAX = 2n ** 32n;
export const DEFAULT_HEARTBEAT_MS = 100;
/** The shortest election timeout; the longest is twice as much. */
export const DEFAULT_ELECTION_MIN_MS = 500;
const NODE_ID_MAX = 2 ** 32 - 1;
/** About what a member misses while its machine restarts; beyond it gets a snapshot. */
const DEFAULT_KEEP_LOG_ENTRIES = 10_000;
const KEEP_LOG_ENTRIES_MAX = 1_000_000;
const RENEW_EVERY_MIN_MS = 10;
const RENEW_EVERY_MAX_MS = 60_000;
/** Workers of one host. */
const WORKERS_MAX = 64;

const memberSchema = z.strictObject({
  id: fields.integerField({ from: 1, to: NODE_ID_MAX }).describe(`Its Raft node id; at most ${FOUNDER_ID_MAX} for a founding store.`),
  name: fields.nameField.describe('Its name.'),
  peerAddress: fields.dialField.describe('What other stores dial.'),
  address: fields.dialField.describe('What AllocSvrs, clients and tools dial.'),
});

const CLUSTER_KIND = { type: '32 hex digits', range: 'in quotes' };
const DRIFT_KIND = { type: 'share', range: `0 to ${DRIFT_MAX_PPM / 10_000}%, or as ppm` };
const adminListen = fields.listenField
  .describe('Where metrics and probes are read over HTTP. Without `tls` whoever reaches it is answered. Left out: nowhere, and nothing is measured.')
  .optional();
const insecure = fields
  .booleanOr(false)
  .describe('true: ports without TLS may listen off loopback. Then whoever reaches them can take numbers, or take part in the cluster.');

const clusterField = fields.field(CLUSTER_KIND, (raw) => {
  // Tools that make UUIDs write capitals, or dashes in between.
  const id = typeof raw === 'string' ? raw.replaceAll('-', '').toLowerCase() : '';
  if (!/^[0-9a-f]{32}$/.test(id)) throw fields.invalid(`must be 32 hex digits in quotes, got ${show(raw)}`);
  return id;
});

export const storeSchema = z.strictObject({
  role: z.literal('store').describe('What this process is.'),
  name: fields.nameField.describe("This node's name, for logs and tools; for a founding store the one it has under `members`."),
  cluster: clusterField.describe("The cluster's id, the same in all its stores and never changed. A data folder of another cluster is refused."),
  join: fields.booleanOr(false).describe('true: it joins a cluster that exists, waits to be added and never founds one. `nodeId` is left out then.'),
  nodeId: fields
    .optionalInteger({ from: 1, to: NODE_ID_MAX })
    .describe('Its Raft node id, one of those under `members`. Required for a founding store.'),
  dataDir: fields.pathField.describe('Where log and state are kept, on a disk that honours fsync. Two processes never share one.'),
  listen: fields.listenField.describe('Where AllocSvrs, clients and tools connect.'),
  peerListen: fields.listenField.describe('Where the other stores connect.'),
  advertise: fields.dialField
    .describe(
      'What others dial to reach `listen`: its `address` under `members`, which it must equal. Required with `join: true`, and of a founder where something forwards to another port or host.',
    )
    .optional(),
  peerAdvertise: fields.dialField
    .describe('What other stores dial to reach `peerListen`: its `peerAddress` under `members`, which it must equal. Required as `advertise` is.')
    .optional(),
  members: z
    .array(memberSchema, 'must be a list')
    .describe(`A founding store: all 1, 3 or 5 founding voters, this one included. A joiner: 1 to ${LISTED_MAX} stores to begin with.`),
  geometry: geometrySchema.prefault({}).describe('The uids of this set and how they are cut into sections. Fixed when the cluster is founded.'),
  lease: fields
    .optionalDuration({ fromMs: LEASE_MIN_MS, toMs: LEASE_MAX_MS })
    .describe(
      `How long one confirmed renewal lets an AllocSvr serve. More than 4 x \`election\`. Default: ${DEFAULT_LEASE_TERMS.leaseMs}ms, and more where a longer \`election\` needs it. Fixed at the founding; later \`seqctl lease set\`.`,
    ),
  drift: fields
    .fieldOr(`${DEFAULT_LEASE_TERMS.driftPpm / 10_000}%`, DRIFT_KIND, fields.parsePpm)
    .describe('How far the rate of any clock may be off. Fixed at the founding; later `seqctl lease set`.'),
  leaseMargin: fields
    .durationOr(DEFAULT_LEASE_TERMS.marginMs, { fromMs: 0, toMs: MARGIN_MAX_MS })
    .describe("Added to the arbiter's wait, lease x (1 + drift) / (1 - drift). Fixed at the founding; later `seqctl lease set`."),
  raiseBy: fields
    .bigintOr(DEFAULT_RAISE_BY, { from: 1n, to: RAISE_BY_MAX })
    .describe('How far one raise lifts max_seq when nothing is known of the rate. Fixed when the cluster is founded.'),
  keepLogEntries: fields
    .integerOr(DEFAULT_KEEP_LOG_ENTRIES, { from: 1, to: KEEP_LOG_ENTRIES_MAX })
    .describe('Applied entries that stay in the log. A member that was away for longer gets a snapshot.'),
  awaitAllocs: fields
    .integerOr(0, { from: 0, to: 1_000 })
    .describe(
      'How many AllocSvrs a new cluster waits for, at most 3s after the last that came, before it deals its sections out. 0: half a second, for whoever comes.',
    ),
  heartbeat: fields.durationOr(DEFAULT_HEARTBEAT_MS, { fromMs: 1 }).describe('How often the Raft leader is heard from. Three fit into `election`.'),
  election: fields
    .durationOr(DEFAULT_ELECTION_MIN_MS, { fromMs: HEARTBEATS_PER_ELECTION_MIN })
    .describe('The shortest wait before a store calls an election; the longest is twice as much.'),
  adminListen,
  insecure,
  tls: storeTls,
});

export const allocSchema = z.strictObject({
  role: z.literal('alloc').describe('What this process is.'),
  name: fields.nameField.describe("This AllocSvr's name, unique in its set. A second process with the same name supersedes the first."),
  cluster: clusterField
    .describe(
      'The cluster that it belongs to: stores of another one count as ones that do not answer. Left out: the one in `dataDir`, else the first that answers.',
    )
    .optional(),
  listen: fields.listenField.describe('Where clients connect.'),
  advertise: fields.dialField.describe('What clients dial to reach `listen`. Default: `listen`. Required when that is a wildcard.').optional(),
  zone: fields
    .fieldOr('', fields.NAME_KIND, (raw) => (raw === '' ? '' : parseName(fields.text(raw), 'zone')))
    .describe('The failure domain it lives in. Clients see it, and the arbiter spreads sections over zones.'),
  stores: z
    .array(fields.dialField, 'must be a list of addresses')
    .min(1, 'must name at least one store, got none')
    .describe('Stores to begin with, as they advertise themselves; one that lives is enough.'),
  renewEvery: fields
    .durationOr(DEFAULT_RENEW_EVERY_MS, { fromMs: RENEW_EVERY_MIN_MS, toMs: RENEW_EVERY_MAX_MS })
    .describe("How often the lease is renewed. Four fit into the cluster's lease."),
  raiseAhead: fields
    .durationOr(DEFAULT_RAISE_AHEAD_MS, { fromMs: RAISE_AHEAD_MIN_MS, toMs: RAISE_AHEAD_MAX_MS })
    .describe("How long one raise of max_seq is to last at the section's recent rate. Longer: a crash lets counters jump further."),
  strict: fields.booleanOr(false).describe('Every call is confirmed by a quorum of stores (STRICT): order then holds whatever clocks do.'),
  limits: limitsSchema
    .prefault({})
    .describe('What one caller may do on this AllocSvr, over gRPC and HTTP together: the holder of a certificate or a token, else an address.'),
  dataDir: fields.pathField
    .describe(
      'Where counters go at a clean stop when nobody takes over, and where the stores are now. Left out: uids then go on from the highest number of their section.',
    )
    .optional(),
  httpListen: fields.listenField
    .describe('Where numbers are handed out over HTTP and JSON, for every uid; with `tls` to whom `listen` would. Left out: nowhere.')
    .optional(),
  workers: fields
    .optionalInteger({ from: 1, to: WORKERS_MAX })
    .describe(
      'Processes under one supervisor, each an AllocSvr of its own: names NAME-1 and on, ports from those given on. Left out: this very process.',
    ),
  adminListen,
  insecure,
  tls: allocTls,
});

/** By role, what a config file may have. docs/config.md is printed from it. */
export const CONFIG_SCHEMAS = { store: storeSchema, alloc: allocSchema } as const;

/** What a file says, each value read by itself. */
export type StoreSettings = z.infer<typeof storeSchema>;
export type AllocSettings = z.infer<typeof allocSchema>;
