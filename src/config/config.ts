import type { AdvanceLimits, QuotaLimits } from '../alloc/api/limits.ts';
import { optional, SeqError } from '../base/errors.ts';
import { resolveNodePath } from '../base/paths.ts';
import { readTextFile } from '../base/text-file.ts';
import { type LeaseTerms, STANDBY_RENEW_EVERY_MS } from '../model/lease.ts';
import { ConfigDocument, type ConfigProblem, formatProblem } from './document.ts';
import { type ListenAddresses, listenAddressesOf } from './ports.ts';
import { findRole, readSettings } from './read-settings.ts';
import { ALLOC_RULES, electionMaxOf, GATEWAY_RULES, leaseMsOf, advertisedAddresses, STORE_RULES } from './rules.ts';
import {
  allocSchema,
  type AllocSettings,
  CONFIG_SCHEMAS,
  gatewaySchema,
  type GatewaySettings,
  storeSchema,
  type StoreSettings,
  toLimits,
} from './schema.ts';
import { type TlsConfig, toTls } from './tls.ts';
import { addressWarnings, type ConfigWarning, unusableAddresses, valueWarnings } from './warnings.ts';

export type NodeConfig = StoreConfig | AllocConfig | GatewayConfig;

/** The config of one StoreSvr process. */
export interface StoreConfig extends ListenAddresses<'store'> {
  readonly role: 'store';
  readonly name: string;
  /** The cluster's id, 32 hex digits, the same in all its stores. */
  readonly cluster: string;
  /** The store joins an existing cluster: it waits to be added and never bootstraps. */
  readonly join: boolean;
  /** The Raft id of an initial voter. `undefined` for a joining store, which picks a random id. */
  readonly nodeId: number | undefined;
  /** An absolute path. */
  readonly dataDir: string;
  readonly advertise: string;
  readonly peerAdvertise: string;
  readonly members: readonly StoreMemberConfig[];
  readonly geometry: { readonly firstUid: bigint; readonly lastUid: bigint; readonly uidsPerSection: number };
  readonly lease: LeaseTerms;
  /** The lease terms that the file sets explicitly. A store logs a warning if the committed terms override them. */
  readonly leaseInFile: Partial<LeaseTerms>;
  readonly raiseBy: bigint;
  /** The number of key slots of a new cluster, or 0 for none. Absent for the default. */
  readonly keySlots?: number;
  /** The write timeout of a new cluster. Absent for the default. */
  readonly writeTimeoutMs?: number;
  /** How many applied entries the log keeps, so that a member can catch up after a short absence. */
  readonly keepLogEntries: number;
  /** The least numbers that old data jumps for each second of its age. 0 turns jumps off. */
  readonly jumpRate: number;
  /** How many AllocSvrs a new set waits for before it assigns sections. 0 means no particular number. */
  readonly awaitAllocs: number;
  /** The standbys of a new cluster. Absent for the policy `balanced`. */
  readonly standbys?: readonly string[];
  readonly heartbeatMs: number;
  /** An election timeout is drawn from [electionMinMs, electionMaxMs). */
  readonly electionMinMs: number;
  readonly electionMaxMs: number;
  /** Explicitly allows ports without TLS to be reachable from other machines. */
  readonly insecure: boolean;
  /** `undefined` if TLS is disabled, in which case every caller may call every method. */
  readonly tls: TlsConfig | undefined;
}

/** An entry of `members`: an initial voter or, in the config of a joining store, a store to contact first. */
interface StoreMemberConfig {
  readonly id: number;
  readonly name: string;
  /** `host:port` that other stores dial. */
  readonly peerAddress: string;
  /** `host:port` that AllocSvrs, clients and tools dial. */
  readonly address: string;
}

/** The config of one AllocSvr process. */
export interface AllocConfig extends ListenAddresses<'alloc'> {
  readonly role: 'alloc';
  readonly name: string;
  /**
   * The cluster id. If `undefined`, the AllocSvr uses the id it saved earlier, or else the first cluster that answers.
   */
  readonly cluster: string | undefined;
  /** The address that clients dial. If `undefined`, they dial `listen`. */
  readonly advertise: string | undefined;
  /** Whether the Redis port lets the commands that set an expiry succeed and do nothing. */
  readonly redisIgnoreExpire: boolean;
  /** Failure domain; '' means none. */
  readonly zone: string;
  /** The addresses of the stores to contact first. */
  readonly stores: readonly string[];
  readonly renewEveryMs: number;
  /** The interval while the AllocSvr has no sections. Absent if the file sets `renewEvery`. */
  readonly standbyRenewEveryMs?: number;
  /** How long one raise should last at the recent rate. */
  readonly raiseAheadMs: number;
  /** Treats every call as STRICT, regardless of what the call requests. */
  readonly strict: boolean;
  /** Per-caller quotas, and limits on how fast a counter may advance. */
  readonly limits: QuotaLimits & AdvanceLimits;
  /**
   * The absolute path where counters are saved when the whole cluster stops cleanly. If `undefined`, they are not saved
   * and numbers jump after such a stop.
   */
  readonly dataDir: string | undefined;
  /** How many AllocSvr processes to supervise. `undefined` if this process is itself the AllocSvr. */
  readonly workers: number | undefined;
  /** Explicitly allows ports without TLS to be reachable from other machines. */
  readonly insecure: boolean;
  /** `undefined` if TLS is disabled, in which case every caller may call every method. */
  readonly tls: TlsConfig | undefined;
}

/** The config of one gateway process. */
export interface GatewayConfig
  extends ListenAddresses<'gateway'>,
    Pick<AllocConfig, 'name' | 'advertise' | 'redisIgnoreExpire' | 'insecure' | 'tls'> {
  readonly role: 'gateway';
  /** The cluster id. If `undefined`, the gateway keeps to the first cluster that answers. */
  readonly cluster: string | undefined;
  /** The addresses of the nodes to contact first. */
  readonly endpoints: readonly string[];
  readonly limits: QuotaLimits;
}

/** The config of a process that supervises several AllocSvr workers. */
export type SupervisorConfig = AllocConfig & { readonly workers: number };

/** The result of checking a config file. */
interface ConfigReport {
  /** `undefined` if there are problems. */
  readonly config: NodeConfig | undefined;
  readonly document: ConfigDocument;
  /** Errors that prevent any node from starting. */
  readonly problems: readonly ConfigProblem[];
  readonly warnings: readonly ConfigWarning[];
}

/**
 * Reads and checks a config file. Throws INVALID_ARGUMENT listing every problem with its file, line, key, value and
 * rule.
 */
export function loadConfig(file: string): NodeConfig {
  return parseConfig(readTextFile(file, 'config file'), file);
}

/**
 * Loads the config for a new data directory, which also rejects unusable addresses. `warn` receives the other warnings.
 */
export function loadNewConfig(file: string, warn: (line: string) => void): NodeConfig {
  const { config, problems, warnings } = examineConfig(readTextFile(file, 'config file'), file);
  const errors = [...problems, ...unusableAddresses(warnings)];
  if (config === undefined || errors.length > 0) throw configError(errors);
  for (const warning of warnings) warn(`warning: ${formatProblem(warning)}`);
  return config;
}

/**
 * Parses the text of a config file. `file` appears only in messages; a relative dataDir is resolved against the working
 * directory. Throws INVALID_ARGUMENT listing every problem.
 */
export function parseConfig(text: string, file: string): NodeConfig {
  const { config, problems } = examineConfig(text, file);
  if (config === undefined) throw configError(problems);
  return config;
}

/** Parses a config file and collects all its problems and warnings. Never throws. */
export function examineConfig(text: string, file: string): ConfigReport {
  const document = new ConfigDocument(text, file);
  const { raw, problems: syntaxProblems } = document.read();
  if (raw === undefined) return { config: undefined, document, problems: syntaxProblems, warnings: [] };
  const { role, problems: roleProblems } = findRole(raw, document, CONFIG_SCHEMAS);
  const report = role && { store: examineStore, alloc: examineAlloc, gateway: examineGateway }[role](raw, document);
  const problems = [...syntaxProblems, ...roleProblems, ...(report?.problems ?? [])].sort(byLine);
  const allWarnings =
    role === undefined ? [] : [...valueWarnings(CONFIG_SCHEMAS[role], raw, document), ...(report?.warnings ?? [])];
  // Do not warn about a key that already has an error.
  const warnings = allWarnings.filter(({ key }) => !problems.some((problem) => problem.key === key)).sort(byLine);
  return { config: problems.length === 0 ? report?.config : undefined, document, problems, warnings };
}

/** The role that a possibly invalid file declares, or else the one that its keys suggest. */
export function intendedRoleOf(text: string): string | undefined {
  const document = new ConfigDocument(text, '');
  // A file with a syntax error has no parsed keys.
  return findRole(document.read().raw, document, CONFIG_SCHEMAS).role ?? /^[^#\n]*?\brole\W+(\w+)/m.exec(text)?.[1];
}

export function isSupervisor(config: NodeConfig): config is SupervisorConfig {
  return config.role === 'alloc' && config.workers !== undefined;
}

/** Builds the error that rejects a config file. */
export function configError(problems: readonly ConfigProblem[]): SeqError {
  return new SeqError('INVALID_ARGUMENT', problems.map(formatProblem).join('\n'));
}

type RoleReport = Pick<ConfigReport, 'config' | 'problems' | 'warnings'>;

function examineStore(raw: unknown, document: ConfigDocument): RoleReport {
  const { settings, problems } = readSettings({ schema: storeSchema, rules: STORE_RULES }, raw, document);
  if (settings === undefined) return { config: undefined, problems, warnings: [] };
  return {
    config: { ...toStoreConfig(settings), leaseInFile: leaseInFile(settings, raw) },
    problems,
    warnings: addressWarnings(settings, document),
  };
}

function examineAlloc(raw: unknown, document: ConfigDocument): RoleReport {
  const { settings, problems } = readSettings({ schema: allocSchema, rules: ALLOC_RULES }, raw, document);
  const standby = isSet(raw, 'renewEvery') ? {} : { standbyRenewEveryMs: STANDBY_RENEW_EVERY_MS };
  return { config: settings && { ...toAllocConfig(settings), ...standby }, problems, warnings: [] };
}

function examineGateway(raw: unknown, document: ConfigDocument): RoleReport {
  const { settings, problems } = readSettings({ schema: gatewaySchema, rules: GATEWAY_RULES }, raw, document);
  return { config: settings && toGatewayConfig(settings), problems, warnings: [] };
}

/** Checks the raw file, because after parsing a default looks the same as an explicit value. */
function isSet(raw: unknown, key: string): boolean {
  return typeof raw === 'object' && raw !== null && Object.hasOwn(raw, key);
}

function leaseInFile({ lease, drift, leaseMargin }: StoreSettings, raw: unknown): Partial<LeaseTerms> {
  return {
    ...optional('leaseMs', lease),
    ...(isSet(raw, 'drift') ? { driftPpm: drift } : {}),
    ...(isSet(raw, 'leaseMargin') ? { marginMs: leaseMargin } : {}),
  };
}

function toStoreConfig(raw: StoreSettings): Omit<StoreConfig, 'leaseInFile'> {
  const advertised = advertisedAddresses(raw);
  const { role, name, cluster, join, nodeId, members, geometry, raiseBy } = raw;
  return {
    role,
    name,
    cluster,
    join,
    nodeId,
    ...listenAddressesOf('store', raw),
    members,
    geometry,
    lease: { leaseMs: leaseMsOf(raw), driftPpm: raw.drift, marginMs: raw.leaseMargin },
    raiseBy,
    ...optional('keySlots', raw.keySlots),
    ...optional('writeTimeoutMs', raw.writeTimeout),
    dataDir: resolveNodePath(raw.dataDir),
    advertise: advertised.address,
    peerAdvertise: advertised.peerAddress,
    keepLogEntries: raw.keepLogEntries,
    jumpRate: raw.jumpRate,
    awaitAllocs: raw.awaitAllocs,
    ...optional('standbys', raw.standbys),
    heartbeatMs: raw.heartbeat,
    electionMinMs: raw.election,
    electionMaxMs: electionMaxOf(raw.election),
    insecure: raw.insecure,
    tls: toTls(raw.tls),
  };
}

function toAllocConfig(raw: AllocSettings): AllocConfig {
  return {
    role: 'alloc',
    name: raw.name,
    cluster: raw.cluster,
    ...listenAddressesOf('alloc', raw),
    redisIgnoreExpire: raw.redisIgnoreExpire,
    advertise: raw.advertise,
    zone: raw.zone,
    stores: raw.stores,
    renewEveryMs: raw.renewEvery,
    raiseAheadMs: raw.raiseAhead,
    strict: raw.strict,
    limits: toLimits(raw.limits),
    dataDir: raw.dataDir === undefined ? undefined : resolveNodePath(raw.dataDir),
    workers: raw.workers,
    insecure: raw.insecure,
    tls: toTls(raw.tls),
  };
}

function toGatewayConfig(raw: GatewaySettings): GatewayConfig {
  const { role, name, cluster, endpoints, advertise, insecure } = raw;
  const ports = listenAddressesOf('gateway', raw);
  return {
    role,
    name,
    cluster,
    endpoints,
    ...ports,
    redisIgnoreExpire: raw.redisIgnoreExpire,
    advertise,
    limits: toLimits(raw.limits),
    insecure,
    tls: toTls(raw.tls),
  };
}

function byLine(one: ConfigProblem, other: ConfigProblem): number {
  return (one.line ?? 0) - (other.line ?? 0);
}
