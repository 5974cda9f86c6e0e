import { statSync } from 'node:fs';
import type { Argv } from 'yargs';
import { type Clock, systemClock } from '../../base/clock.js';
import { messageOf, optional, SeqError } from '../../base/errors.js';
import { systemRandom } from '../../base/random.js';
import { readTextFile } from '../../base/text-file.js';
import { examineConfig, type NodeConfig } from '../../config/config.js';
import { formatProblem } from '../../config/document.js';
import { dependencyFindings } from '../../daemon/dependency-floors.js';
import { type Finding, judgeRoom } from '../../daemon/alarms.js';
import { EXIT } from '../../daemon/exit.js';
import { readPemFile } from '../../daemon/tls-files.js';
import { programVersion } from '../../daemon/version.js';
import type { LeaseTerms } from '../../model/lease.js';
import { ChannelPool } from '../../rpc/client/channel-pool.js';
import { quietGrpc } from '../../rpc/server/server.js';
import type { Wire } from '../../rpc/transport.js';
import { asLeaf, type Choose } from '../command-tree.js';
import { CONNECTION_OPTIONS, type ConnectionFlags, type DialFiles, fromEnv, parseConnection } from '../connection.js';
import { wireOf } from '../dial.js';
import * as judge from '../doctor/findings.js';
import { existingFolder, type Probes, readClocks } from '../doctor/probes.js';
import { judgeRehearsal, judgeTls, rehearse, type TlsUse, tlsUsesOf } from '../doctor/tls.js';
import { askAll, ATTEMPT_LIMIT_MS, inspectCluster } from '../inspect.js';
import { type Format, type Output, print, renderTable } from '../output.js';
import type { Voices } from '../terminal.js';
import { infoOf } from './cluster.js';

const CONFIG = fromEnv('config', {
  type: 'string',
  describe: "a node's config file: its disk and its stores are looked at",
  requiresArg: true,
} as const);
const FOLDER = { type: 'string', describe: 'the folder whose disk is measured, when there is no --config', requiresArg: true } as const;

/** `seqctl doctor` */
export function addDoctor(program: Argv, { output }: Voices, choose: Choose): void {
  program.command(
    'doctor',
    'what is wrong on this machine or with a config, and what to do about it',
    (command) =>
      asLeaf(command)
        .options({ ...CONNECTION_OPTIONS, config: CONFIG, folder: FOLDER })
        .example('$0 doctor --config /etc/seqsvr/store.yaml', 'as the user that the node runs as; exit code 4 when something fails')
        .example('$0 doctor --endpoints 10.0.0.4:7071', 'this machine, and whether it reaches that node'),
    (args) => choose(() => run(args, ['config', 'tls', 'fsync', 'clock', 'network', 'machine'], output)),
  );
}

/** `seqctl check tls|fsync|clock|network`: one part of the doctor's round each. */
export function addMachineChecks(group: Argv, { output }: Voices, choose: Choose): void {
  group
    .command(
      'tls',
      'the certificates of a config, or of this command: how long they last, whether files belong together, whom they name, who can read the keys',
      (leaf) =>
        asLeaf(leaf)
          .options({ ...CONNECTION_OPTIONS, config: CONFIG })
          .example(
            '$0 check tls --config /etc/seqsvr/store.yaml',
            'exit code 4 when something fails; a certificate that ends within 14 days is a warning',
          ),
      (args) => choose(() => run({ ...args, folder: undefined }, ['tls'], output)),
    )
    .command(
      'fsync',
      'how long a write with fsync takes, whether that is plausible, and how much room is left',
      (leaf) =>
        asLeaf(leaf)
          .options({ ...CONNECTION_OPTIONS, config: CONFIG, folder: FOLDER })
          .example('$0 check fsync --folder /var/lib/seqsvr', 'before a store gets this disk'),
      (args) => choose(() => run({ ...args, folder: args.folder ?? '.' }, ['fsync'], output)),
    )
    .command(
      'clock',
      'whether the clocks of this machine agree for a second, and whether NTP keeps them',
      (leaf) => asLeaf(leaf).options(CONNECTION_OPTIONS).example('$0 check clock', 'exit code 4 when something fails'),
      (args) => choose(() => run({ ...args, config: undefined, folder: undefined }, ['clock'], output)),
    )
    .command(
      'network',
      'whether nodes are reached from here, how fast, and which version they are',
      (leaf) =>
        asLeaf(leaf)
          .options({ ...CONNECTION_OPTIONS, config: CONFIG })
          .example('$0 check network --endpoints 10.0.0.4:7071,10.0.0.5:7071', 'each one by itself'),
      (args) => choose(() => run({ ...args, folder: undefined }, ['network'], output)),
    );
}

async function run(
  flags: ConnectionFlags & { readonly config: string | undefined; readonly folder: string | undefined },
  parts: readonly DoctorPart[],
  output: Output,
): Promise<number> {
  const connection = parseConnection(flags);
  const { realProbes } = await import('../doctor/probes.js');
  const args = { parts, config: flags.config, folder: flags.folder, endpoints: connection.endpoints, tls: connection.tls, output: connection.output };
  return doctor(args, { output, probes: realProbes({ clock: systemClock, random: systemRandom }) });
}

/** What is looked at: `doctor` looks at all of it. */
export const DOCTOR_PARTS = ['config', 'tls', 'fsync', 'clock', 'network', 'machine'] as const;
export type DoctorPart = (typeof DOCTOR_PARTS)[number];

export interface DoctorArgs {
  readonly parts: readonly DoctorPart[];
  /** Undefined: there is none to look at. */
  readonly config: string | undefined;
  /** Where disks are measured when no config says so. Undefined: nowhere. */
  readonly folder: string | undefined;
  /** Asked when no config names stores. */
  readonly endpoints: readonly string[];
  /** The certificates of the command itself; nodes are dialled with them, or else with those of the config. */
  readonly tls?: DialFiles | undefined;
  readonly output: Format;
}

/** For the question what the lease of the cluster is, in ms. */
const LEASE_LIMIT_MS = 3 * ATTEMPT_LIMIT_MS;
/** Calls that are timed for one node. */
const WAYS = 3;

/** `seqctl doctor`, and the checks that are parts of it: what is wrong here, and what to do. Exit code 4 when something fails. */
export async function doctor(args: DoctorArgs, { output, probes }: { readonly output: Output; readonly probes: Probes }): Promise<number> {
  const findings = await examine(args, probes);
  const verdict = judge.worstOf(findings);
  const columns = [
    { title: 'VERDICT', cell: (finding: Finding) => finding.verdict.toUpperCase() },
    { title: 'CHECK', cell: (finding: Finding) => finding.check },
    { title: 'WHAT', cell: (finding: Finding) => (finding.todo === '' ? finding.what : `${finding.what}; ${finding.todo}`) },
  ];
  print(output, args.output, { kind: 'Doctor', body: { verdict, findings }, table: renderTable(columns, findings, args.output) });
  return verdict === 'fail' ? EXIT.unhealthy : EXIT.ok;
}

/** Every finding, in the order of the parts. Never throws for what it finds: a check that cannot be made is a finding, too. */
export async function examine(args: Omit<DoctorArgs, 'output'>, probes: Probes): Promise<Finding[]> {
  const { config, findings } = args.config === undefined ? { config: undefined, findings: [] } : readConfig(args.config);
  const folder = config?.dataDir ?? args.folder;
  const looks: Readonly<Record<DoctorPart, () => Promise<readonly Finding[]> | readonly Finding[]>> = {
    config: () => [...findings, ...(config === undefined ? [] : [judge.judgeTimes(config), ...ofFounding(config), ...judge.judgeGeometry(config)])],
    tls: async () => {
      const ofCommand = args.tls && { key: '', files: args.tls, owner: undefined, host: undefined };
      const uses = [...(config === undefined ? [] : tlsUsesOf(config)), ...(ofCommand === undefined ? [] : [ofCommand])];
      if (uses.length === 0) return [{ check: 'tls', verdict: 'ok', what: 'there are no certificates to look at: all is plain', todo: '' }];
      return (await Promise.all(uses.map((use) => lookAtTls(use, probes.clock.wallMs())))).flat();
    },
    fsync: () => (folder === undefined ? [] : lookAtDisk(existingFolder(folder), probes)),
    clock: async () => [judge.judgeClocks(await readClocks(probes.clock)), judge.judgeNtp(await probes.isClockSynced())],
    network: () => {
      const tls = args.tls ?? (config?.tls && { ...config.tls, tokenFile: undefined });
      const asked = config === undefined ? { addresses: args.endpoints, isExpected: true } : { addresses: storesOf(config), isExpected: false };
      return lookAtNodes({ ...asked, tls }, probes);
    },
    machine: () => [judge.judgeOpenFiles(probes.openFilesMax()), ...judge.judgeDependencies(dependencyFindings())],
  };
  const ofFounding = (store: NodeConfig): Finding[] => (store.role === 'store' ? [judge.judgeDrift(store.lease, probes.timeDaemon(), false)] : []);
  const all: Finding[] = [];
  // One after another: the disk is not measured while something else is at work.
  for (const part of DOCTOR_PARTS) if (args.parts.includes(part)) all.push(...(await looks[part]()));
  return all;
}

function readConfig(file: string): { readonly config: NodeConfig | undefined; readonly findings: readonly Finding[] } {
  const check = 'config';
  try {
    const { config, problems, doubts } = examineConfig(readTextFile(file), file);
    const doubtful = doubts.map(
      (doubt): Finding => ({ check, verdict: 'warn', what: formatProblem(doubt), todo: 'a node with data goes on with it, and none begins with it' }),
    );
    if (config !== undefined && doubtful.length > 0) return { config, findings: doubtful };
    if (config !== undefined)
      return { config, findings: [{ check, verdict: 'ok', what: `${file} is good: ${config.role} ${config.name}`, todo: '' }] };
    return {
      config,
      findings: problems.map((problem) => ({ check, verdict: 'fail', what: formatProblem(problem), todo: 'correct it: no node starts with it' })),
    };
  } catch (error) {
    const what = messageOf(error);
    return { config: undefined, findings: [{ check, verdict: 'fail', what, todo: 'is the path right, and may this user read it?' }] };
  }
}

/** Names no path: what it finds goes into debug bundles, too. */
async function lookAtTls(use: TlsUse, nowMs: number): Promise<Finding[]> {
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
  const found = judgeTls(use, { ...texts, keyMode: use.files.key === undefined ? undefined : statSync(use.files.key).mode }, nowMs);
  const { ca, cert, key } = texts;
  if (found.some(({ verdict }) => verdict === 'fail') || cert === undefined || key === undefined) return found;
  try {
    const refusals = judgeRehearsal(use, await rehearse({ ca, cert, key }));
    return refusals.length > 0 ? refusals : found;
  } catch (error) {
    if (!SeqError.is(error)) throw error;
    return [{ check: 'tls', verdict: 'fail', what: error.message, todo: 'no node starts with it: have others made' }];
  }
}

/** 'ENOENT', for the whole message has the path. Without a code the file was read. */
function codeOf(error: unknown): string {
  return error instanceof Error && 'code' in error ? String(error.code) : 'it is neither PEM nor DER';
}

async function lookAtDisk(folder: string, probes: Probes): Promise<Finding[]> {
  try {
    const room = probes.room(folder);
    return [judge.judgeSync(await probes.syncTimes(folder), folder, room.isMemory), judgeRoom(room, folder)];
  } catch (error) {
    const what = `${folder} cannot be measured: ${messageOf(error)}`;
    return [
      {
        check: 'fsync',
        verdict: 'fail',
        what,
        todo: 'run this as the user that the node runs as; when that one cannot write there, nor can the node',
      },
    ];
  }
}

async function lookAtNodes(
  asked: { readonly addresses: readonly string[]; readonly isExpected: boolean; readonly tls: DialFiles | undefined },
  probes: Probes,
): Promise<Finding[]> {
  const { clock } = probes;
  quietGrpc();
  let wire: Wire;
  try {
    wire = wireOf(optional('tls', asked.tls));
  } catch (error) {
    // What is wrong with the files is a finding of its own.
    return [
      { check: 'network', verdict: 'fail', what: `nobody was asked, for TLS cannot begin: ${messageOf(error)}`, todo: 'see what is said of tls' },
    ];
  }
  const pool = new ChannelPool({ clock, wire });
  try {
    const first = await askAll(asked.addresses, { pool, clock, timeoutMs: ATTEMPT_LIMIT_MS });
    const findings: Finding[] = [];
    // One after another, the connections being there: how long the way is, not how busy this process.
    for (const { address, error, code } of first) {
      if (code === 'PERMISSION_DENIED') {
        findings.push({ check: 'network', verdict: 'ok', what: `${address} answers; its version it tells operators alone (--cert)`, todo: '' });
        continue;
      }
      const reached = error === '' ? await timeWay(address, pool, clock) : { address, error, tookMs: 0, version: undefined };
      findings.push(judge.judgeReached(reached, programVersion(), asked.isExpected));
    }
    const lease = first.some(({ error }) => error === '') ? await committedLease(asked.addresses, pool, clock) : undefined;
    return lease === undefined ? findings : [...findings, judge.judgeDrift(lease, probes.timeDaemon(), true)];
  } finally {
    pool.close();
  }
}

/** As the stores of the cluster say it, whichever node was asked. Undefined: none of them does, or not to this caller. */
async function committedLease(endpoints: readonly string[], pool: ChannelPool, clock: Clock): Promise<LeaseTerms | undefined> {
  try {
    return infoOf(await inspectCluster(endpoints, { pool, clock, timeoutMs: LEASE_LIMIT_MS })).lease;
  } catch (error) {
    if (SeqError.is(error)) return undefined;
    throw error;
  }
}

/** The shortest of a few ways there and back: whatever else a machine does makes one longer, never shorter. */
async function timeWay(address: string, pool: ChannelPool, clock: Clock): Promise<judge.Reached> {
  let best: judge.Reached = { address, error: 'nobody was asked', tookMs: Number.POSITIVE_INFINITY, version: undefined };
  for (let way = 0; way < WAYS; way += 1) {
    const begunMs = clock.nowMs();
    const [answer] = await askAll([address], { pool, clock, timeoutMs: ATTEMPT_LIMIT_MS });
    const tookMs = clock.nowMs() - begunMs;
    if (answer !== undefined && tookMs < best.tookMs) best = { address, error: answer.error, tookMs, version: answer.status?.version };
    if (answer?.error !== '') break;
  }
  return best;
}

function storesOf(config: NodeConfig): readonly string[] {
  return config.role === 'alloc' ? config.stores : config.members.map(({ address }) => address);
}
