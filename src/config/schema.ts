import * as z from 'zod';
import { DEFAULT_ADVANCE_LIMITS as defaultLimits, FREE_COUNT_MAX } from '../alloc/api/limits.ts';
import { ADVANCE_MAX } from '../alloc/counters/counters.ts';
import { DEFAULT_RAISE_AHEAD_MS, RAISE_AHEAD_MAX_MS, RAISE_AHEAD_MIN_MS } from '../alloc/counters/preallocator.ts';
import { invalid, show } from '../base/errors.ts';
import { ENDPOINTS_MAX } from '../model/address.ts';
import { DEFAULT_GEOMETRY, SECTIONS_MAX, UIDS_PER_SECTION_MAX } from '../model/geometry.ts';
import { parseName, UID_MAX } from '../model/ids.ts';
import { DEFAULT_JUMP_RATE, JUMP_RATE_MAX } from '../model/jump.ts';
import { DEFAULT_KEY_SLOT_COUNT, KEY_SLOTS_MAX } from '../model/keys.ts';
import {
  DEFAULT_LEASE_TERMS,
  DEFAULT_RENEW_EVERY_MS,
  DRIFT_MAX_PPM,
  LEASE_MAX_MS,
  LEASE_MIN_MS,
  MARGIN_MAX_MS,
} from '../model/lease.ts';
import { STANDBYS_MAX } from '../model/policy.ts';
import { DEFAULT_WRITE_TIMEOUT_MS, WRITE_TIMEOUT_MAX_MS, WRITE_TIMEOUT_MIN_MS } from '../model/stable.ts';
import * as fields from './fields.ts';
import { type ListenAddresses, type NodeRole, PORTS } from './ports.ts';
import { allocTls, storeTls } from './tls.ts';

/** The default size of a raise (the step of WeChat's seqsvr). Anything above RAISE_BY_MAX would only waste numbers. */
const DEFAULT_RAISE_BY = 10_000n;
const RAISE_BY_MAX = 2n ** 32n;
const DEFAULT_HEARTBEAT_MS = 100;
/** The shortest election timeout; the longest is twice as much. */
export const DEFAULT_ELECTION_MIN_MS = 500;
const NODE_ID_MAX = 2 ** 32 - 1;
/** Roughly what a member misses while its machine reboots. A member that is further behind receives a snapshot. */
const DEFAULT_KEEP_LOG_ENTRIES = 10_000;
const KEEP_LOG_ENTRIES_MAX = 1_000_000;
const RENEW_EVERY_MIN_MS = 10;
const RENEW_EVERY_MAX_MS = 60_000;
/** The maximum number of workers on one host. */
const WORKERS_MAX = 64;

/** A follower must be able to miss heartbeats without calling an election. */
export const HEARTBEATS_PER_ELECTION_MIN = 3;
/** The highest id of an initial member. Joining stores pick random ids above it (store/storage/data-dir.ts). */
export const INITIAL_MEMBER_ID_MAX = 65_535;
/** How many stores a joining store may list under `members`. One reachable store is enough. */
export const SEED_STORES_MAX = 16;

const OPERATIONS_MAX = 1_000_000_000;
/** Small enough for counts to stay exact in a double. */
const NUMBERS_MAX = 1_000_000_000_000;
const DEFAULT_BURST_MS = 1_000;
const BURST_MAX_MS = 60_000;

/** The `geometry` block of a store's config file. checkGeometry() checks that the values are consistent. */
const geometrySchema = z.strictObject({
  firstUid: fields
    .bigintOr(DEFAULT_GEOMETRY.firstUid, { from: 0n, to: UID_MAX })
    .describe('First uid of the set, inclusive.'),
  lastUid: fields
    .bigintOr(DEFAULT_GEOMETRY.lastUid, { from: 0n, to: UID_MAX })
    .describe('Last uid of the set, inclusive.'),
  uidsPerSection: fields
    .integerOr(DEFAULT_GEOMETRY.uidsPerSection, { from: 1, to: UIDS_PER_SECTION_MAX })
    .describe(
      'How many consecutive uids form a section and share one owner and one ceiling. ' +
        `A set has at most ${SECTIONS_MAX} sections.`,
    ),
});

/** The `limits` block of a gateway's config file. */
const quotasSchema = z.strictObject({
  operationsPerSecond: fields
    .integerOr(0, { from: 0, to: OPERATIONS_MAX })
    .describe(
      'Maximum operations per second for one caller. Excess operations fail with RESOURCE_EXHAUSTED. 0 means no limit.',
    ),
  numbersPerSecond: fields
    .integerOr(0, { from: 0, to: NUMBERS_MAX })
    .describe(
      'Maximum numbers per second for one caller. A call for a range counts with all its numbers. 0 means no limit.',
    ),
  burst: fields
    .durationOr(DEFAULT_BURST_MS, { fromMs: 1, toMs: BURST_MAX_MS })
    .describe(
      'How much unused quota a caller may save up and spend at once. With `1s`, that is the quota of one second.',
    ),
});

const redisIgnoreExpire = fields
  .booleanOr(false)
  .describe(
    'Makes the Redis port accept and ignore `EXPIRE` and similar commands. ' +
      'Use it if your application sets an expiry only to clean up old keys. ' +
      'A rate limiter that waits for its key to expire would block forever.',
  );

/** The `limits` block of an AllocSvr's config file. */
const limitsSchema = quotasSchema.extend({
  rangeMax: fields
    .integerOr(defaultLimits.rangeMax, { from: FREE_COUNT_MAX, to: defaultLimits.rangeMax })
    .describe('Maximum numbers that one call may take for one uid. Larger requests fail with INVALID_ARGUMENT.'),
  advanceMax: fields
    .integerOr(defaultLimits.advanceMax, { from: 1, to: Number(ADVANCE_MAX) })
    .describe(
      'Maximum distance by which one `advance` may move a counter. Larger requests fail with INVALID_ARGUMENT. ' +
        'To start a counter at a value such as the Unix time in milliseconds, increase this limit.',
    ),
  uidLiftPerSecond: fields
    .integerOr(defaultLimits.uidLiftPerSecond, { from: 0, to: NUMBERS_MAX })
    .describe(
      'Maximum rate, in numbers per second, ' +
        `at which one uid's counter may grow through \`advance\` and through ranges of over ${FREE_COUNT_MAX} ` +
        'numbers. Unused allowance accumulates for up to 9 hours. 0 means no limit.',
    ),
  sectionLiftPerSecond: fields
    .integerOr(defaultLimits.sectionLiftPerSecond, { from: 0, to: NUMBERS_MAX })
    .describe(
      'The same limit as `uidLiftPerSecond`, for the highest counter of each section. After a crash, ' +
        "the section's other counters jump to that value. At the default rate, " +
        'a counter reaches its maximum after 136 years. 0 means no limit.',
    ),
});

const memberSchema = z.strictObject({
  id: fields
    .integerField({ from: 1, to: NODE_ID_MAX })
    .describe(`The member's Raft node id. At most ${INITIAL_MEMBER_ID_MAX} for an initial member.`),
  name: fields.nameField.describe("The member's name."),
  peerAddress: fields.dialField.describe('The address that other stores dial.'),
  address: fields.dialField.describe('The address that AllocSvrs, clients and tools dial.'),
});

const CLUSTER_KIND = { type: '32 hex digits', range: 'in quotes' };
const DRIFT_KIND = { type: 'share', range: `0 to ${DRIFT_MAX_PPM / 10_000}%, or as ppm` };
const insecure = fields
  .booleanOr(false)
  .describe(
    'Allows ports without TLS to listen on non-loopback addresses. ' +
      'Any host that reaches them can then take numbers or take part in the cluster.',
  );

const clusterField = fields.field(CLUSTER_KIND, (raw) => {
  // UUID tools may print upper case and dashes.
  const id = typeof raw === 'string' ? raw.replaceAll('-', '').toLowerCase() : '';
  if (!/^[0-9a-f]{32}$/.test(id)) throw invalid(`must be 32 hex digits in quotes, got ${show(raw)}`);
  return id;
});

export const storeSchema = z.strictObject({
  role: z.literal('store').describe('The role of this process.'),
  name: fields.nameField.describe(
    "This node's name in logs and tools. For an initial member, it must match the entry under `members`.",
  ),
  cluster: clusterField.describe(
    'The cluster id. It is the same for all stores and never changes. ' +
      'A data directory from another cluster is rejected.',
  ),
  join: fields
    .booleanOr(false)
    .describe(
      'Makes the store wait until it is added to an existing cluster, so that it never creates a new one. ' +
        'Omit `nodeId` if this is true.',
    ),
  nodeId: fields
    .optionalInteger({ from: 1, to: NODE_ID_MAX })
    .describe("This store's Raft node id, which must appear under `members`. Required for an initial member."),
  dataDir: fields.pathField.describe(
    'The directory for the log and state, on a disk that honours fsync. Each process needs its own.',
  ),
  ...portFields('store'),
  advertise: fields.dialField
    .describe(
      "The address that callers dial to reach `listen`. It must equal this store's `address` under `members`. " +
        'Required with `join: true`, or if that address is forwarded to a different host or port.',
    )
    .optional(),
  peerAdvertise: fields.dialField
    .describe(
      'The address that other stores dial to reach `peerListen`. ' +
        "It must equal this store's `peerAddress` under `members`. Required in the same cases as `advertise`.",
    )
    .optional(),
  members: z
    .array(memberSchema, 'must be a list')
    .describe(
      'An initial member lists all 1, 3 or 5 initial voters, including itself. ' +
        `A joining store lists 1 to ${SEED_STORES_MAX} stores to contact first.`,
    ),
  geometry: geometrySchema
    .prefault({})
    .describe(
      'The uids of this set and how they are divided into sections. This cannot change once the cluster exists.',
    ),
  lease: fields
    .optionalDuration({ fromMs: LEASE_MIN_MS, toMs: LEASE_MAX_MS })
    .describe(
      'How long an AllocSvr may serve after the stores have renewed its lease. Must exceed 4 x `election`. ' +
        `Defaults to ${DEFAULT_LEASE_TERMS.leaseMs}ms, or more if a longer \`election\` requires it. ` +
        'In an existing cluster, change it with `seqctl lease set`.',
    ),
  drift: fields
    .fieldOr(`${DEFAULT_LEASE_TERMS.driftPpm / 10_000}%`, DRIFT_KIND, fields.parsePpm)
    .describe(
      'How much too fast or too slow the clock of any node may run. In an existing cluster, ' +
        'change it with `seqctl lease set`.',
    ),
  leaseMargin: fields
    .durationOr(DEFAULT_LEASE_TERMS.marginMs, { fromMs: 0, toMs: MARGIN_MAX_MS })
    .describe(
      'The sections of a silent AllocSvr get a new owner after lease x (1 + drift) / (1 - drift), ' +
        'plus this margin. In an existing cluster, change it with `seqctl lease set`.',
    ),
  raiseBy: fields
    .bigintOr(DEFAULT_RAISE_BY, { from: 1n, to: RAISE_BY_MAX })
    .describe(
      "How much an AllocSvr adds to a section's ceiling while it does not yet know how fast the section is used. " +
        'This cannot change once the cluster exists.',
    ),
  keySlots: fields
    .optionalInteger({ from: 0, to: KEY_SLOTS_MAX })
    .describe(
      `How many counters the keys of a new cluster are hashed to. Defaults to ${DEFAULT_KEY_SLOT_COUNT}. ` +
        'The number cannot change later, except that `seqctl keys enable` creates the counters in a cluster that ' +
        'began with 0.',
    ),
  writeTimeout: fields
    .optionalDuration({ fromMs: WRITE_TIMEOUT_MIN_MS, toMs: WRITE_TIMEOUT_MAX_MS })
    .describe(
      'How long a writer may take from asking for a number until its record is visible. ' +
        `Defaults to ${DEFAULT_WRITE_TIMEOUT_MS / 1000}s. In an existing cluster, ` +
        'change it with `seqctl lease set`.',
    ),
  keepLogEntries: fields
    .integerOr(DEFAULT_KEEP_LOG_ENTRIES, { from: 1, to: KEEP_LOG_ENTRIES_MAX })
    .describe('How many applied entries the log keeps. A member that falls further behind receives a snapshot.'),
  jumpRate: fields
    .integerOr(DEFAULT_JUMP_RATE, { from: 0, to: JUMP_RATE_MAX })
    .describe(
      'After a long stop of the whole cluster, ' +
        'every counter jumps by at least this much for each second of the stop, ' +
        'because the data may be an old copy. 0 turns that jump off. Use the same value for all stores.',
    ),
  awaitAllocs: fields
    .integerOr(0, { from: 0, to: 1_000 })
    .describe(
      'How many AllocSvrs a new cluster waits for before it assigns sections. ' +
        'It stops waiting 3s after the latest registration. With 0 it waits half a second.',
    ),
  standbys: z
    .array(fields.nameField, 'must be a list of names')
    .min(1, 'must name at least one AllocSvr, got none')
    .max(STANDBYS_MAX, `must name at most ${STANDBYS_MAX} AllocSvrs`)
    .describe(
      'Starts a new cluster with the policy `primary-standby` and these AllocSvrs as standbys. ' +
        'Once the cluster has a policy, only `seqctl policy set` changes it.',
    )
    .optional(),
  heartbeat: fields
    .durationOr(DEFAULT_HEARTBEAT_MS, { fromMs: 1 })
    .describe('The Raft heartbeat interval. At most a third of `election`.'),
  election: fields
    .durationOr(DEFAULT_ELECTION_MIN_MS, { fromMs: HEARTBEATS_PER_ELECTION_MIN })
    .describe('The minimum election timeout. The maximum is twice this value.'),
  insecure,
  tls: storeTls,
});

export const allocSchema = z.strictObject({
  role: z.literal('alloc').describe('The role of this process.'),
  name: fields.nameField.describe(
    "This AllocSvr's name, unique in its set. A second process with the same name replaces the first.",
  ),
  cluster: clusterField
    .describe(
      "The id of this AllocSvr's cluster. Stores of other clusters are treated as unreachable. " +
        'Defaults to the id saved in `dataDir`, or else the first cluster that answers.',
    )
    .optional(),
  ...portFields('alloc'),
  redisIgnoreExpire,
  advertise: fields.dialField
    .describe(
      'The address that clients dial to reach `listen`. ' +
        'Defaults to `listen`. Required if `listen` is a wildcard address.',
    )
    .optional(),
  zone: fields
    .fieldOr('', fields.NAME_KIND, (raw) => (raw === '' ? '' : parseName(fields.text(raw), 'zone')))
    .describe(
      "This AllocSvr's failure domain. It is visible to clients, and the arbiter spreads sections across zones.",
    ),
  stores: z
    .array(fields.dialField, 'must be a list of addresses')
    .min(1, 'must name at least one store, got none')
    .describe('The advertised addresses of the stores to contact first. One reachable store is enough.'),
  renewEvery: fields
    .durationOr(DEFAULT_RENEW_EVERY_MS, { fromMs: RENEW_EVERY_MIN_MS, toMs: RENEW_EVERY_MAX_MS })
    .describe(
      "How often the AllocSvr renews its lease. At most a quarter of the cluster's `lease`. " +
        'If this key is omitted, an AllocSvr without sections renews only half as often.',
    ),
  raiseAhead: fields
    .durationOr(DEFAULT_RAISE_AHEAD_MS, { fromMs: RAISE_AHEAD_MIN_MS, toMs: RAISE_AHEAD_MAX_MS })
    .describe(
      "The AllocSvr raises a section's ceiling by as many numbers as the section uses in this time, " +
        'at its recent rate. With a longer time, counters jump further after a crash.',
    ),
  strict: fields
    .booleanOr(false)
    .describe(
      'Makes a quorum of stores confirm the owner for every call (STRICT mode), ' +
        'so that the order of numbers does not depend on clocks.',
    ),
  limits: limitsSchema
    .prefault({})
    .describe(
      'Limits for each caller of this AllocSvr, across all protocols. ' +
        'A caller is identified by its certificate or token, or else by its address.',
    ),
  dataDir: fields.pathField
    .describe(
      'The directory in which the AllocSvr saves the addresses of the stores. ' +
        'It also saves its counters there if it stops cleanly and no other AllocSvr takes them. If omitted, ' +
        "each counter jumps to its section's highest number after such a stop.",
    )
    .optional(),
  workers: fields
    .optionalInteger({ from: 1, to: WORKERS_MAX })
    .describe(
      'Runs this many AllocSvr processes under one supervisor. They are named NAME-1, NAME-2 and so on, ' +
        'and use consecutive ports starting at the configured ones. If omitted, this process is the AllocSvr.',
    ),
  insecure,
  tls: allocTls,
});

export const gatewaySchema = z.strictObject({
  role: z.literal('gateway').describe('The role of this process.'),
  name: fields.nameField.describe("This gateway's name in logs and in its certificate."),
  cluster: clusterField
    .describe(
      'The id of the cluster at `endpoints`. Other clusters are treated as unreachable. If omitted, ' +
        'the gateway uses the first cluster that answers after each start.',
    )
    .optional(),
  endpoints: z
    .array(fields.dialField, 'must be a list of addresses')
    .min(1, 'must name at least one node, got none')
    .max(ENDPOINTS_MAX, `must name at most ${ENDPOINTS_MAX} nodes`)
    .describe(
      'The advertised addresses of the stores or AllocSvrs to contact first. All must belong to the same set. ' +
        'One reachable node is enough.',
    ),
  ...portFields('gateway'),
  redisIgnoreExpire,
  advertise: fields.dialField
    .describe(
      'The address under which callers know `listen`, and for which its certificate is valid. Defaults to `listen`.',
    )
    .optional(),
  limits: quotasSchema.prefault({}).describe('Quotas for each caller of this gateway, across all protocols.'),
  insecure,
  tls: allocTls,
});

/** The schema of the config file for each role. docs/reference/config.md is generated from it. */
export const CONFIG_SCHEMAS = { store: storeSchema, alloc: allocSchema, gateway: gatewaySchema } as const;

/** The parsed values of a file, before the rules that span several keys are checked. */
export type StoreSettings = z.infer<typeof storeSchema>;
export type AllocSettings = z.infer<typeof allocSchema>;
export type GatewaySettings = z.infer<typeof gatewaySchema>;

export function toLimits<Limits extends z.infer<typeof quotasSchema>>({ burst, ...others }: Limits) {
  return { ...others, burstMs: burst };
}

function portFields<Role extends NodeRole>(role: Role) {
  const entries = Object.entries(PORTS[role]).map(([key, { isOptional, description }]) => {
    const field = fields.listenField.describe(description);
    return [key, isOptional ? field.optional() : field];
  });
  return Object.fromEntries(entries) as { [Key in keyof ListenAddresses<Role>]: z.ZodType<ListenAddresses<Role>[Key]> };
}
