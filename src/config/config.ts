import { join, resolve } from 'node:path';
import type { BurnLimits, Limits } from '../alloc/api/limits.js';
import { optional, SeqError } from '../base/errors.js';
import { readTextFile } from '../base/text-file.js';
import { splitAddress } from '../model/address.js';
import { parseName } from '../model/ids.js';
import type { LeaseTerms } from '../model/lease.js';
import { ConfigDocument, type ConfigProblem, formatProblem } from './document.js';
import { doubtsOf, reachDoubts } from './doubts.js';
import { findRole, readSettings } from './keys.js';
import { ALLOC_RULES, electionMaxOf, leaseMsOf, reachOf, STORE_RULES } from './rules.js';
import { allocSchema, type AllocSettings, CONFIG_SCHEMAS, storeSchema, type StoreSettings, toLimits } from './schema.js';
import { type TlsConfig, toTls } from './tls.js';

/** A store, as the others list it: a founding voter, or for a joiner one to begin with. */
export interface StoreMemberConfig {
  readonly id: number;
  readonly name: string;
  /** `host:port` that other stores dial. */
  readonly peerAddress: string;
  /** `host:port` that AllocSvrs, clients and tools dial. */
  readonly address: string;
}

/** One StoreSvr process. */
export interface StoreConfig {
  readonly role: 'store';
  readonly name: string;
  /** The cluster's id, 32 hex digits, the same in all its stores. */
  readonly cluster: string;
  /** It joins a cluster that exists: it waits to be added and never founds one. */
  readonly join: boolean;
  /** The Raft id of a founding voter. Undefined: a joiner, which draws its own. */
  readonly nodeId: number | undefined;
  /** Absolute. */
  readonly dataDir: string;
  readonly listen: string;
  readonly peerListen: string;
  readonly advertise: string;
  readonly peerAdvertise: string;
  readonly members: readonly StoreMemberConfig[];
  readonly geometry: { readonly firstUid: bigint; readonly lastUid: bigint; readonly uidsPerSection: number };
  readonly lease: LeaseTerms;
  /** What the file itself says of it: who has data already is told when that does not count. */
  readonly leaseInFile: Partial<LeaseTerms>;
  readonly raiseBy: bigint;
  /** Applied entries that stay in the log, for members that were away for a while. */
  readonly keepLogEntries: number;
  /** A fresh set is dealt out once so many are there. 0: whoever came. */
  readonly awaitAllocs: number;
  readonly heartbeatMs: number;
  /** An election timeout is drawn from [electionMinMs, electionMaxMs). */
  readonly electionMinMs: number;
  readonly electionMaxMs: number;
  /** Where metrics and probes are read over HTTP. Undefined: nowhere. */
  readonly adminListen: string | undefined;
  /** Its ports may be reached from other machines without protection: said by name. */
  readonly insecure: boolean;
  /** Undefined: plain, and everybody may call everything. */
  readonly tls: TlsConfig | undefined;
}

/** One AllocSvr process. */
export interface AllocConfig {
  readonly role: 'alloc';
  readonly name: string;
  /** The cluster that it belongs to. Undefined: the one it belonged to, else the first that answers. */
  readonly cluster: string | undefined;
  readonly listen: string;
  /** What clients dial. Undefined: the address it listens on. */
  readonly advertise: string | undefined;
  /** Failure domain; '' means none. */
  readonly zone: string;
  /** Addresses of stores to begin with. */
  readonly stores: readonly string[];
  readonly renewEveryMs: number;
  /** How long one raise is to last at the recent rate, in ms. */
  readonly raiseAheadMs: number;
  /** Every call is STRICT, whatever it says itself. */
  readonly strict: boolean;
  /** What each caller may take, and how fast a counter may be used up. */
  readonly limits: Limits & BurnLimits;
  /** Absolute: where counters survive a clean stop of everything. Undefined: they do not, and uids jump then. */
  readonly dataDir: string | undefined;
  /** Where numbers are handed out over HTTP and JSON. Undefined: nowhere. */
  readonly httpListen: string | undefined;
  /** Processes under one supervisor, each an AllocSvr of its own. Undefined: this very process is one. */
  readonly workers: number | undefined;
  /** Where metrics and probes are read over HTTP. Undefined: nowhere. */
  readonly adminListen: string | undefined;
  /** Its ports may be reached from other machines without protection: said by name. */
  readonly insecure: boolean;
  /** Undefined: plain, and everybody may call everything. */
  readonly tls: TlsConfig | undefined;
}

export type NodeConfig = StoreConfig | AllocConfig;

/** What an examination of a config file found. */
export interface Examined {
  /** Undefined: there are problems. */
  readonly config: NodeConfig | undefined;
  readonly document: ConfigDocument;
  /** No node starts with them. */
  readonly problems: readonly ConfigProblem[];
  /** Values that can be read, and hardly mean what they say. Who has data already goes on with them; nobody begins with them. */
  readonly doubts: readonly ConfigProblem[];
}

/** Reads and checks one config file. Throws INVALID_ARGUMENT that names all problems, each with file, line, key, value and rule. */
export function loadConfig(file: string): NodeConfig {
  return parseConfig(readTextFile(file, 'config file'), file);
}

/** The same for data that are to be made: what may not mean what it says is refused as well, for much of it can never be changed. */
export function loadConfigOfNew(file: string): NodeConfig {
  const { config, problems, doubts } = examineConfig(readTextFile(file, 'config file'), file);
  if (config === undefined || doubts.length > 0) throw refusalOf([...problems, ...doubts]);
  return config;
}

/** `file` is only named in messages; a relative dataDir counts from the current folder. Throws INVALID_ARGUMENT that names all that is wrong. */
export function parseConfig(text: string, file: string): NodeConfig {
  const { config, problems } = examineConfig(text, file);
  if (config === undefined) throw refusalOf(problems);
  return config;
}

/** The error of a config file that is not taken. */
export function refusalOf(problems: readonly ConfigProblem[]): SeqError {
  return new SeqError('INVALID_ARGUMENT', problems.map(formatProblem).join('\n'));
}

/** The config that a text is, or else all that is wrong with it. Never throws. */
export function examineConfig(text: string, file: string): Examined {
  const document = new ConfigDocument(text, file);
  const { raw, problems: unreadable } = document.read();
  if (raw === undefined) return { config: undefined, document, problems: unreadable, doubts: [] };
  const { role, problems: ofRole } = findRole(raw, document, CONFIG_SCHEMAS);
  const found = role === 'store' ? examineStore(raw, document) : role === 'alloc' ? examineAlloc(raw, document) : undefined;
  const problems = [...unreadable, ...ofRole, ...(found?.problems ?? [])].sort(byLine);
  const doubtful = role === undefined ? [] : [...doubtsOf(CONFIG_SCHEMAS[role], raw, document), ...(found?.doubts ?? [])];
  // A value that is refused is told once.
  const doubts = doubtful.filter(({ key }) => !problems.some((problem) => problem.key === key)).sort(byLine);
  return { config: problems.length === 0 ? found?.config : undefined, document, problems, doubts };
}

function byLine(one: ConfigProblem, other: ConfigProblem): number {
  return (one.line ?? 0) - (other.line ?? 0);
}

type Found = Pick<Examined, 'config' | 'problems' | 'doubts'>;

function examineStore(raw: unknown, document: ConfigDocument): Found {
  const { settings, problems } = readSettings({ schema: storeSchema, rules: STORE_RULES }, raw, document);
  if (settings === undefined) return { config: undefined, problems, doubts: [] };
  return { config: { ...toStoreConfig(settings), leaseInFile: leaseInFile(settings, raw) }, problems, doubts: reachDoubts(settings, document) };
}

function examineAlloc(raw: unknown, document: ConfigDocument): Found {
  const { settings, problems } = readSettings({ schema: allocSchema, rules: ALLOC_RULES }, raw, document);
  return { config: settings && toAllocConfig(settings), problems, doubts: [] };
}

/** Drift and margin have defaults, so only the file knows whether they stand in it. */
function leaseInFile({ lease, drift, leaseMargin }: StoreSettings, raw: unknown): Partial<LeaseTerms> {
  const isSaid = (key: string): boolean => typeof raw === 'object' && raw !== null && Object.hasOwn(raw, key);
  return {
    ...optional('leaseMs', lease),
    ...(isSaid('drift') ? { driftPpm: drift } : {}),
    ...(isSaid('leaseMargin') ? { marginMs: leaseMargin } : {}),
  };
}

function toStoreConfig(raw: StoreSettings): Omit<StoreConfig, 'leaseInFile'> {
  const own = reachOf(raw);
  const { role, name, cluster, join, nodeId, listen, peerListen, members, geometry, raiseBy } = raw;
  return {
    role,
    name,
    cluster,
    join,
    nodeId,
    listen,
    peerListen,
    members,
    geometry,
    lease: { leaseMs: leaseMsOf(raw), driftPpm: raw.drift, marginMs: raw.leaseMargin },
    raiseBy,
    dataDir: resolve(raw.dataDir),
    advertise: own.address,
    peerAdvertise: own.peerAddress,
    keepLogEntries: raw.keepLogEntries,
    awaitAllocs: raw.awaitAllocs,
    heartbeatMs: raw.heartbeat,
    electionMinMs: raw.election,
    electionMaxMs: electionMaxOf(raw.election),
    adminListen: raw.adminListen,
    insecure: raw.insecure,
    tls: toTls(raw.tls),
  };
}

function toAllocConfig(raw: AllocSettings): AllocConfig {
  return {
    role: 'alloc',
    name: raw.name,
    cluster: raw.cluster,
    listen: raw.listen,
    advertise: raw.advertise,
    zone: raw.zone,
    stores: raw.stores,
    renewEveryMs: raw.renewEvery,
    raiseAheadMs: raw.raiseAhead,
    strict: raw.strict,
    limits: toLimits(raw.limits),
    dataDir: raw.dataDir === undefined ? undefined : resolve(raw.dataDir),
    httpListen: raw.httpListen,
    workers: raw.workers,
    adminListen: raw.adminListen,
    insecure: raw.insecure,
    tls: toTls(raw.tls),
  };
}

/** An AllocSvr's config that is for several processes under this one. */
export type SupervisorConfig = AllocConfig & { readonly workers: number };

export function isSupervisor(config: NodeConfig): config is SupervisorConfig {
  return config.role === 'alloc' && config.workers !== undefined;
}

/** What differs from worker to worker. */
type Shared = Pick<AllocConfig, 'workers' | 'name' | 'listen'> & Partial<Pick<AllocConfig, 'advertise' | 'adminListen' | 'httpListen' | 'dataDir'>>;

/** Throws INVALID_ARGUMENT, with the arithmetic, unless every worker has a name and ports of its own. */
export function checkWorkers(config: Shared): void {
  const { workers } = config;
  if (workers === undefined) return;
  parseName(workerOf(config, workers).name, "name, with a worker's number,");
  const last = workers - 1;
  const bases = (['listen', 'adminListen', 'httpListen'] as const).flatMap((key) => {
    const port = config[key] === undefined ? 0 : splitAddress(config[key]).port;
    return port === 0 ? [] : [{ key, port }];
  });
  for (const [at, { key, port }] of bases.entries()) {
    const other = bases.slice(0, at).find((before) => Math.abs(before.port - port) <= last);
    if (other === undefined) continue;
    throw new SeqError(
      'INVALID_ARGUMENT',
      `${key}: ${workers} workers take the ports ${other.port}..${other.port + last} for ${other.key} and ${port}..${port + last} for ${key}; these must not overlap`,
    );
  }
}

/** The config of one of the workers: a name, ports and a folder of its own. `worker` counts from 1. Throws INVALID_ARGUMENT. */
export function workerOf<Config extends Shared>(config: Config, worker: number): Config {
  const { workers, name, dataDir } = config;
  if (workers === undefined || worker < 1 || worker > workers)
    throw new SeqError('INVALID_ARGUMENT', `worker must be in [1, ${workers ?? 0}], as the config has it, got ${worker}`);
  const own = `${name}-${worker}`;
  const shifted = (address: string | undefined): string | undefined => (address === undefined ? undefined : shift(address, worker - 1));
  return {
    ...config,
    name: own,
    listen: shift(config.listen, worker - 1),
    advertise: shifted(config.advertise),
    adminListen: shifted(config.adminListen),
    httpListen: shifted(config.httpListen),
    dataDir: dataDir === undefined ? undefined : join(dataDir, own),
    workers: undefined,
  };
}

/** Port 0 stays 0: any free one. */
function shift(address: string, by: number): string {
  const { host, port } = splitAddress(address);
  if (port === 0) return address;
  if (port + by > 65_535) throw new SeqError('INVALID_ARGUMENT', `worker ${by + 1} of ${address} would need port ${port + by}, past 65535`);
  return `${host}:${port + by}`;
}
