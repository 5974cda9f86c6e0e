import { statSync } from 'node:fs';
import { type Clock, systemClock } from '../../base/clock.ts';
import { messageOf, refusalOf, SeqError } from '../../base/errors.ts';
import { systemRandom } from '../../base/random.ts';
import { readTextFile } from '../../base/text-file.ts';
import { examineConfig, type NodeConfig } from '../../config/config.ts';
import { formatProblem } from '../../config/document.ts';
import { type Finding, checkDiskSpace } from '../../daemon/alarms.ts';
import { dependencyFindings } from '../../daemon/dependency-floors.ts';
import { EXIT, withUser } from '../../daemon/exit.ts';
import { readPemFile } from '../../daemon/tls-files.ts';
import { readTokens, readToken } from '../../daemon/token-file.ts';
import { programVersion } from '../../daemon/version.ts';
import { isDialable } from '../../model/address.ts';
import type { LeaseTerms } from '../../model/lease.ts';
import type { ChannelPool } from '../../rpc/client/channel-pool.ts';
import { fetchStatuses, sharedAddressProblems } from '../../admin/cluster-health.ts';
import { ATTEMPT_LIMIT_MS, fetchTable } from '../../admin/cluster-search.ts';
import { defineCommand, defineNoun } from '../command.ts';
import { CONNECTION_OPTIONS, type ConnectionFlags, type DialFiles, parseConnection } from '../connect/connection.ts';
import { requireCredentials } from '../connect/dial.ts';
import * as checks from './findings.ts';
import { existingFolder, type Probes, readClocks, realProbes } from './probes.ts';
import { checkHandshake, checkTlsSetup, type TlsSetup, tlsSetupsOf } from './tls.ts';
import { inspectCluster } from '../../admin/inspection.ts';
import { type Format, type Output, print } from '../print/output.ts';
import { renderTable } from '../print/table.ts';
import { infoOf } from '../cluster/command.ts';
import { withSession } from '../connect/session.ts';

const CONFIG = {
  type: 'string',
  describe: 'Config file of the node to check',
  requiresArg: true,
  hasVariable: true,
} as const;
const FOLDER = {
  type: 'string',
  describe: 'Directory whose disk is measured if there is no --config',
  requiresArg: true,
} as const;

/** The groups of checks, in the order in which they run. */
export const DOCTOR_PARTS = ['config', 'tls', 'fsync', 'clock', 'network', 'machine'] as const;
type DoctorPart = (typeof DOCTOR_PARTS)[number];

/** Stands in for --timeout, half of which a command spends on slow lookups of host names. */
const NETWORK_LIMIT_MS = 60_000;
/** The timeout for reading the cluster's lease settings. */
const LEASE_LIMIT_MS = 3 * ATTEMPT_LIMIT_MS;
/** How many calls are timed for each node. */
const ROUND_TRIPS = 3;

/** `seqctl doctor` */
export const doctorCommand = defineNoun({
  options: { ...CONNECTION_OPTIONS, config: CONFIG, folder: FOLDER },
  examples: {
    '$0 doctor --config /etc/seqsvr/store.yaml': 'Check a node; run as its user (exit code 4 if a check fails)',
    '$0 doctor --endpoints 10.0.0.4:7071': 'Check this machine and its connection to a node',
  },
  seeAlso: ['check fsync', 'config check', 'cluster status'],
  run: (args, { output }) => run(args, DOCTOR_PARTS, output),
});

/** `seqctl check tls|fsync|clock|network` each run one part of `doctor`. */
export const MACHINE_CHECKS = [
  defineCommand({
    usage: 'tls',
    summary: 'Check the expiry, names, keys and key permissions of certificates',
    options: { ...CONNECTION_OPTIONS, config: CONFIG },
    examples: {
      '$0 check tls --config /etc/seqsvr/store.yaml':
        'Check a node (exit code 4 on failure; expiry within 14 days is a warning)',
    },
    run: (args, { output }) => run({ ...args, folder: undefined }, ['tls'], output),
  }),
  defineCommand({
    usage: 'fsync',
    summary: 'Check fsync latency and free disk space',
    options: { ...CONNECTION_OPTIONS, config: CONFIG, folder: FOLDER },
    examples: { '$0 check fsync --folder /var/lib/seqsvr': 'Check a disk before using it for a store' },
    run: (args, { output }) => run({ ...args, folder: args.folder ?? '.' }, ['fsync'], output),
  }),
  defineCommand({
    usage: 'clock',
    summary: 'Check clock stability and NTP synchronization',
    options: CONNECTION_OPTIONS,
    examples: { '$0 check clock': 'Check this machine (exit code 4 if a check fails)' },
    run: (args, { output }) => run({ ...args, config: undefined, folder: undefined }, ['clock'], output),
  }),
  defineCommand({
    usage: 'network',
    summary: 'Check the reachability, latency and version of nodes',
    options: { ...CONNECTION_OPTIONS, config: CONFIG },
    examples: { '$0 check network --endpoints 10.0.0.4:7071,10.0.0.5:7071': 'Check the connections to two nodes' },
    run: (args, { output }) => run({ ...args, folder: undefined }, ['network'], output),
  }),
];

async function run(
  flags: ConnectionFlags & { readonly config: string | undefined; readonly folder: string | undefined },
  parts: readonly DoctorPart[],
  output: Output,
): Promise<number> {
  const connection = parseConnection(flags);
  const args = {
    parts,
    config: flags.config,
    folder: flags.folder,
    endpoints: connection.endpoints,
    tls: connection.tls,
    output: connection.output,
  };
  return doctor(args, { output, probes: realProbes({ clock: systemClock, random: systemRandom }) });
}

interface DoctorArgs {
  readonly parts: readonly DoctorPart[];
  /** `undefined` if there is no config file to check. */
  readonly config: string | undefined;
  /** The directory to measure if no config sets one. `undefined` skips the disk checks. */
  readonly folder: string | undefined;
  /** The nodes to contact if there is no config. */
  readonly endpoints: readonly string[];
  /** The command's own certificates. Without them, connections use the certificates of the config. */
  readonly tls?: DialFiles | undefined;
  readonly output: Format;
}

/** `seqctl doctor` and the machine checks print findings with advice. Exits with 4 if a check fails. */
export async function doctor(
  args: DoctorArgs,
  { output, probes }: { readonly output: Output; readonly probes: Probes },
): Promise<number> {
  const findings = (await examine(args, probes)).map((finding) => ({ ...finding, what: withUser(finding.what) }));
  const verdict = checks.worstOf(findings);
  const columns = [
    { title: 'VERDICT', cell: (finding: Finding) => finding.verdict.toUpperCase() },
    { title: 'CHECK', cell: (finding: Finding) => finding.check },
    {
      title: 'WHAT',
      cell: (finding: Finding) => (finding.todo === '' ? finding.what : `${finding.what}; ${finding.todo}`),
    },
  ];
  print(output, args.output, {
    kind: 'Doctor',
    body: { verdict, findings },
    table: renderTable(columns, findings, args.output),
  });
  return verdict === 'fail' ? EXIT.unhealthy : EXIT.ok;
}

/** Runs the selected checks. A check that cannot run yields a finding instead of throwing. */
export async function examine(args: Omit<DoctorArgs, 'output'>, probes: Probes): Promise<Finding[]> {
  const { config, findings } =
    args.config === undefined ? { config: undefined, findings: [] } : readConfig(args.config);
  const folder = (config?.role === 'gateway' ? undefined : config?.dataDir) ?? args.folder;
  const runners: Readonly<Record<DoctorPart, () => Promise<readonly Finding[]> | readonly Finding[]>> = {
    config: () => [
      ...findings,
      ...(config === undefined
        ? []
        : [checks.checkLeaseTiming(config), ...checkBootstrapLease(config), ...checks.describeGeometry(config)]),
    ],
    tls: async () => {
      const commandTls = args.tls && { key: '', files: args.tls, owner: undefined, host: undefined };
      const uses = [
        ...(config === undefined ? [] : tlsSetupsOf(config)),
        ...(commandTls === undefined ? [] : [commandTls]),
      ];
      if (uses.length === 0)
        return [{ check: 'tls', verdict: 'ok', what: 'no certificates to check: TLS is not configured', todo: '' }];
      return [
        ...(await Promise.all(uses.map((use) => examineTls(use, probes.clock.wallMs())))).flat(),
        ...examineTokens('tls.tokens', config?.tls?.tokens, readTokens),
        ...examineTokens('--token-file', args.tls?.tokenFile, readToken),
      ];
    },
    fsync: () => (folder === undefined ? [] : examineDisk(existingFolder(folder), probes)),
    clock: async () => [
      checks.checkClocks(await readClocks(probes.clock)),
      checks.checkNtp(await probes.isClockSynced()),
    ],
    network: () => {
      const tls = args.tls ?? (config?.tls && { ...config.tls, tokenFile: undefined });
      const targets =
        config === undefined
          ? { addresses: args.endpoints, isExpected: true }
          : { addresses: storesOf(config), isExpected: false, config };
      return examineNodes({ ...targets, tls }, probes);
    },
    machine: () => [
      checks.checkOpenFiles(probes.openFilesMax()),
      ...checks.checkDependencyVersions(dependencyFindings()),
    ],
  };
  const checkBootstrapLease = (store: NodeConfig): Finding[] =>
    store.role === 'store' ? [checks.checkDrift(store.lease, probes.timeDaemon(), false)] : [];
  // Without its config, a check would find nothing to examine and pass.
  const all: Finding[] = config === undefined && !args.parts.includes('config') ? [...findings] : [];
  // Run the checks one at a time, so that they do not disturb the disk measurement.
  for (const part of DOCTOR_PARTS) if (args.parts.includes(part)) all.push(...(await runners[part]()));
  return all;
}

function examineTokens(key: string, file: string | undefined, load: (file: string) => unknown): Finding[] {
  if (file === undefined) return [];
  try {
    load(file);
    return [{ check: 'tls', verdict: 'ok', what: `${key}: the file is valid`, todo: '' }];
  } catch (error) {
    if (!SeqError.is(error)) throw error;
    return [{ check: 'tls', verdict: 'fail', what: `${key}: ${error.message}`, todo: 'correct the token file' }];
  }
}

function readConfig(file: string): { readonly config: NodeConfig | undefined; readonly findings: readonly Finding[] } {
  const check = 'config';
  try {
    const { config, problems, warnings } = examineConfig(readTextFile(file), file);
    const doubtful = warnings.map(
      (warning): Finding => ({
        check,
        verdict: 'warn',
        what: formatProblem(warning),
        todo: warning.isUnusable
          ? 'correct it: a new store refuses to start'
          : 'correct it, or the node uses the value as written',
      }),
    );
    if (config !== undefined && doubtful.length > 0) return { config, findings: doubtful };
    if (config !== undefined)
      return {
        config,
        findings: [{ check, verdict: 'ok', what: `${file} is good: ${config.role} ${config.name}`, todo: '' }],
      };
    return {
      config,
      findings: problems.map((problem) => ({
        check,
        verdict: 'fail',
        what: formatProblem(problem),
        todo: 'fix it, or the node will not start',
      })),
    };
  } catch (error) {
    const what = messageOf(error);
    return {
      config: undefined,
      findings: [{ check, verdict: 'fail', what, todo: 'is the path right, and may this user read it?' }],
    };
  }
}

/** The findings contain no paths, because they are included in debug bundles. */
async function examineTls(use: TlsSetup, nowMs: number): Promise<Finding[]> {
  const unread: Finding[] = [];
  const read = (file: 'ca' | 'cert' | 'key'): string | undefined => {
    const path = use.files[file];
    try {
      return path === undefined ? undefined : readPemFile(path);
    } catch (error) {
      const cause = error instanceof Error ? error.cause : undefined;
      const what = `${use.key === '' ? `--${file}` : `${use.key}.${file}`} cannot be read: ${codeOf(cause)}`;
      unread.push({ check: 'tls', verdict: 'fail', what, todo: 'is the path right, and may this user read it?' });
      return undefined;
    }
  };
  const texts = { ca: read('ca') ?? '', cert: read('cert'), key: read('key') };
  if (unread.length > 0) return unread;
  const found = checkTlsSetup(use, { ...texts, keyMode: modeOf(use.files.key) }, nowMs);
  const { ca, cert, key } = texts;
  if (found.some(({ verdict }) => verdict === 'fail') || cert === undefined || key === undefined) return found;
  try {
    const refusals = await checkHandshake(use, { ca, cert, key });
    return refusals.length > 0 ? refusals : found;
  } catch (error) {
    if (!SeqError.is(error)) throw error;
    return [
      {
        check: 'tls',
        verdict: 'fail',
        what: error.message,
        todo: 'create new certificates, or the node will not start',
      },
    ];
  }
}

/** Returns only the code, such as 'ENOENT', because the message contains the path. A parse error has no code. */
function codeOf(error: unknown): string {
  return error instanceof Error && 'code' in error ? String(error.code) : 'it is neither PEM nor DER';
}

async function examineDisk(folder: string, probes: Probes): Promise<Finding[]> {
  try {
    const room = probes.diskSpace(folder);
    return [checks.checkFsync(await probes.syncTimes(folder), folder, room.isMemory), checkDiskSpace(room, folder)];
  } catch (error) {
    const what = `${folder} cannot be measured: ${messageOf(error)}`;
    return [
      {
        check: 'fsync',
        verdict: 'fail',
        what,
        todo: "run this as the node's user, which needs write access to the directory",
      },
    ];
  }
}

async function examineNodes(
  targets: {
    readonly addresses: readonly string[];
    readonly isExpected: boolean;
    readonly tls: DialFiles | undefined;
    readonly config?: NodeConfig;
  },
  probes: Probes,
): Promise<Finding[]> {
  const { clock } = probes;
  try {
    requireCredentials(targets.tls);
  } catch (error) {
    // The TLS check reports the details.
    return [
      {
        check: 'network',
        verdict: 'fail',
        what: `no node was contacted, because TLS cannot begin: ${messageOf(error)}`,
        todo: 'see the tls check',
      },
    ];
  }
  const args = { endpoints: targets.addresses, tls: targets.tls, timeoutMs: NETWORK_LIMIT_MS, skipsProbe: true };
  return withSession(args, async ({ pool }) => {
    const addresses = (targets.config && (await currentStores(targets.config, pool, clock))) ?? targets.addresses;
    const first = await fetchStatuses(addresses, { pool, clock, timeoutMs: ATTEMPT_LIMIT_MS });
    const findings: Finding[] = [];
    // Time one node at a time over the open connections, to measure the network and not this process.
    for (const { address, error, code } of first) {
      if (code === 'PERMISSION_DENIED') {
        findings.push({
          check: 'network',
          verdict: 'ok',
          what: `${address} answers; reading its version requires an operator certificate (--cert)`,
          todo: '',
        });
        continue;
      }
      const reached =
        error === '' ? await timeRoundTrip(address, pool, clock) : { address, error, tookMs: 0, version: undefined };
      findings.push(checks.checkReachability(reached, programVersion(), targets.isExpected));
    }
    if (first.some(({ error, code }) => error === '' || code === 'PERMISSION_DENIED'))
      findings.push(...(await sharedAddresses(addresses, pool, clock)));
    const lease = first.some(({ error }) => error === '') ? await committedLease(addresses, pool, clock) : undefined;
    return lease === undefined ? findings : [...findings, checks.checkDrift(lease, probes.timeDaemon(), true)];
  });
}

/** Asks the cluster, because a config still lists replaced stores. Returns `undefined` if it does not answer. */
async function currentStores(config: NodeConfig, pool: ChannelPool, clock: Clock): Promise<string[] | undefined> {
  if (config.role === 'gateway') return undefined;
  const own = pool.branch();
  own.setCluster(config.cluster);
  const seeds = [config.advertise ?? config.listen, ...storesOf(config)].filter(isDialable);
  const table = await fetchTable(seeds, { pool: own, clock, timeoutMs: ATTEMPT_LIMIT_MS }).catch(refusalOf);
  return table instanceof SeqError ? undefined : table.stores.map(({ address }) => address);
}

/** Finds AllocSvrs that advertise the same address. Finds none if no node has a routing table yet. */
async function sharedAddresses(endpoints: readonly string[], pool: ChannelPool, clock: Clock): Promise<Finding[]> {
  try {
    const { allocs, runs } = await fetchTable(endpoints, { pool, clock, timeoutMs: ATTEMPT_LIMIT_MS });
    // A stopped AllocSvr stays in the table, and its address may belong to its replacement.
    const owners = allocs.filter((_, index) => runs.some(({ alloc }) => alloc === index));
    return sharedAddressProblems(owners).map((what) => ({
      check: 'network',
      verdict: 'fail',
      what,
      todo: 'until then, calls to all but one fail',
    }));
  } catch (error) {
    if (SeqError.is(error)) return [];
    throw error;
  }
}

/** Reads the lease settings from the stores. Returns `undefined` if none responds or the caller lacks permission. */
async function committedLease(
  endpoints: readonly string[],
  pool: ChannelPool,
  clock: Clock,
): Promise<LeaseTerms | undefined> {
  try {
    return infoOf(await inspectCluster(endpoints, { pool, clock, timeoutMs: LEASE_LIMIT_MS })).lease;
  } catch (error) {
    if (SeqError.is(error)) return undefined;
    throw error;
  }
}

/** Returns the fastest of several round trips, because other load can only slow them down. */
async function timeRoundTrip(address: string, pool: ChannelPool, clock: Clock): Promise<checks.Reachability> {
  let best: checks.Reachability = {
    address,
    error: 'not contacted',
    tookMs: Number.POSITIVE_INFINITY,
    version: undefined,
  };
  for (let trip = 0; trip < ROUND_TRIPS; trip += 1) {
    const startMs = clock.nowMs();
    const [answer] = await fetchStatuses([address], { pool, clock, timeoutMs: ATTEMPT_LIMIT_MS });
    const tookMs = clock.nowMs() - startMs;
    if (answer !== undefined && tookMs < best.tookMs)
      best = { address, error: answer.error, tookMs, version: answer.status?.version };
    if (answer?.error !== '') break;
  }
  return best;
}

function storesOf(config: NodeConfig): readonly string[] {
  if (config.role === 'gateway') return config.endpoints;
  return config.role === 'alloc' ? config.stores : config.members.map(({ address }) => address);
}

/** Windows protects files with access lists, and reports a mode that means nothing. */
function modeOf(file: string | undefined): number | undefined {
  return file === undefined || process.platform === 'win32' ? undefined : statSync(file).mode;
}
