import { Buffer } from 'node:buffer';
import { writeFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';
import { packTar } from 'modern-tar';
import { type Clock, isoTime } from '../../base/clock.ts';
import { messageOf, SeqError } from '../../base/errors.ts';
import { readTextFile } from '../../base/text-file.ts';
import { examineConfig } from '../../config/config.ts';
import { settingsOf } from '../../config/reference.ts';
import { dependencyFindings } from '../../daemon/dependency-floors.ts';
import { EXIT } from '../../daemon/exit.ts';
import { programVersion } from '../../daemon/version.ts';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.ts';
import { type NodeAnswer, viewOf } from '../../admin/cluster-health.ts';
import { adminAddressOf, type AdminRequest, readAdminPort, requestDebugPage, textOf } from '../connect/admin-client.ts';
import { type ConnectionArgs, withinTimeout } from '../connect/connection.ts';
import type { Probes } from '../doctor/probes.ts';
import { inspectCluster } from '../../admin/inspection.ts';
import { type Output, print, toJson } from '../print/output.ts';
import { fetchArbiter, withSession } from '../connect/session.ts';
import type { StoreFinder } from '../../admin/store-finder.ts';
import { historyRow } from '../arbiter/command.ts';
import { DOCTOR_PARTS, examine } from '../doctor/command.ts';

/** The timeout for one admin page. */
const PAGE_LIMIT_MS = 3_000;
/** The maximum number of admin ports and config files. With PAGE_BYTES_MAX (admin-client.ts) it bounds the bundle. */
export const BUNDLE_SOURCES_MAX = 16;
/** All the decisions that the stores keep. */
const DECISIONS_MAX = 500;

/** The pages requested from each admin port. An AllocSvr answers debug/raft with an error. */
const PAGES = ['metrics', 'readyz?verbose', 'debug/status', 'debug/raft', 'debug/sections', 'debug/config'];

interface BundleArgs extends ConnectionArgs {
  readonly out: string;
  /** `host:port` of adminListen. If empty, the nodes are asked for their admin ports. */
  readonly admins: readonly string[];
  readonly configs: readonly string[];
}

/**
 * `seqctl debug bundle` collects troubleshooting data in one archive, with a list of what could not be collected.
 * Config files are included only as redacted settings. Throws INVALID_ARGUMENT if the archive exists.
 */
export async function debugBundle(
  args: BundleArgs,
  { output, probes }: { readonly output: Output; readonly probes: Probes },
): Promise<number> {
  const { clock } = probes;
  const bundle = new Bundle(clock, args.leftMs);
  const { entries, missing } = bundle;
  await bundle.add('versions.json', () =>
    toJson('DebugVersions', {
      version: programVersion(),
      node: process.version,
      platform: process.platform,
      time: isoTime(clock.wallMs()),
      dependencies: dependencyFindings(),
    }),
  );
  // A silent cluster must leave a part of a given timeout to the later steps.
  const timeoutMs = args.isTimeoutGiven ? args.timeoutMs / 3 : args.timeoutMs;
  const nodes = await addCluster(bundle, { ...args, timeoutMs }, clock);
  const admins = args.admins.length > 0 ? args.admins : findAdmins(bundle, nodes);
  await Promise.all(
    admins.map((admin) =>
      addAdminPages(bundle, { admin, tls: args.tls, timeoutMs: withinTimeout(args, PAGE_LIMIT_MS), clock }),
    ),
  );
  for (const [at, file] of args.configs.entries()) {
    await bundle.add(`configs/${at + 1}.json`, () => redactedConfig(file));
    await bundle.add(`configs/${at + 1}-tls.json`, async () =>
      toJson('Doctor', {
        findings: await examine({ parts: ['tls'], config: file, folder: undefined, endpoints: [] }, probes),
      }),
    );
  }
  await bundle.add('doctor.json', async () => {
    const findings = await examine(
      {
        parts: DOCTOR_PARTS.filter((part) => part !== 'config'),
        config: undefined,
        folder: undefined,
        endpoints: args.endpoints,
        tls: args.tls,
      },
      probes,
    );
    return toJson('Doctor', { findings });
  });
  entries.push({ name: 'seqsvr-debug/missing.txt', content: missing.map((line) => `${line}\n`).join('') });
  write(args.out, gzipSync(await tarOf(entries)));
  const files = entries.map(({ name }) => name);
  print(output, args.output, {
    kind: 'DebugBundle',
    body: { file: args.out, files, missing },
    table: `${args.out}: ${files.length} files\n`,
  });
  for (const line of missing) output.talk(`not collected: ${line}`);
  return EXIT.ok;
}

/**
 * Returns the settings without secrets and paths. For an invalid file it returns only the locations of the problems,
 * because an invalid value may be a misplaced secret.
 */
export function redactedConfig(file: string): string {
  const { config, document, problems } = examineConfig(readTextFile(file), file);
  if (config === undefined)
    return toJson('ConfigProblems', { problems: problems.map(({ line, key }) => ({ line, key })) });
  return toJson('ConfigSettings', { role: config.role, settings: settingsOf(config, document, { isRedacted: true }) });
}

/** The files collected so far, and one line for each that could not be collected. */
class Bundle {
  readonly entries: TarEntry[] = [];
  readonly missing: string[] = [];
  readonly #clock: Clock;
  readonly #leftMs: BundleArgs['leftMs'];

  constructor(clock: Clock, leftMs: BundleArgs['leftMs']) {
    this.#clock = clock;
    this.#leftMs = leftMs;
  }

  async add(name: string, make: () => Promise<string> | string): Promise<void> {
    let cancel: (() => void) | undefined;
    const timeout = new Promise<never>((_, reject) => {
      cancel = this.#leftMs && this.#clock.after(this.#leftMs(), () => reject(new Error('--timeout has passed')));
    });
    try {
      this.entries.push({ name: `seqsvr-debug/${name}`, content: await Promise.race([make(), timeout]) });
    } catch (error) {
      this.missing.push(`${name}: ${messageOf(error)}`);
    } finally {
      cancel?.();
    }
  }
}

/** Adds the status of the nodes, and the arbiter's state and decisions, which include pauses. Returns the nodes. */
async function addCluster(bundle: Bundle, args: BundleArgs, clock: Clock): Promise<readonly NodeAnswer[]> {
  let nodes: readonly NodeAnswer[] = [];
  await bundle.add('nodes.json', () =>
    withSession({ ...args, skipsProbe: true }, async (session) => {
      const inspection = await inspectCluster(args.endpoints, { ...args, pool: session.pool, clock });
      nodes = inspection.answers;
      await bundle.add('cluster.json', () => toJson('ClusterStatus', viewOf(inspection)));
      await addArbiter(bundle, session.newFinder());
      return toJson('DebugNodes', { nodes });
    }),
  );
  return nodes;
}

async function addArbiter(bundle: Bundle, finder: StoreFinder): Promise<void> {
  await bundle.add('arbiter.json', async () => toJson('DebugArbiter', await fetchArbiter(finder)));
  await bundle.add('decisions.json', async () => {
    const { records } = await finder.callLeader((channel, options) =>
      channel.call(Placement.getHistory, { limit: DECISIONS_MAX }, options),
    );
    return toJson('ArbiterHistory', { records: records.map(historyRow) });
  });
}

/**
 * Returns at most BUNDLE_SOURCES_MAX admin addresses, those of stores first, and records the nodes that are left out.
 */
function findAdmins({ missing }: Bundle, nodes: readonly NodeAnswer[]): string[] {
  const admins: string[] = [];
  for (const node of nodes) {
    const admin = adminAddressOf(node);
    const what = `logs and metrics of ${node.status?.name ?? node.address}`;
    if (node.status === undefined) missing.push(`${what}: it does not answer, so take its log from its machine`);
    else if (admin === undefined)
      missing.push(`${what}: it reports no admin port that can be reached from here; --admin names one`);
    else if (admins.length === BUNDLE_SOURCES_MAX)
      missing.push(`${what}: a bundle holds ${BUNDLE_SOURCES_MAX} nodes; make another with --admin ${admin}`);
    else admins.push(admin);
  }
  return admins;
}

async function addAdminPages(bundle: Bundle, request: Omit<AdminRequest, 'path'>): Promise<void> {
  const folder = `http/${request.admin.replaceAll(/[^\w.-]/g, '_')}`;
  await bundle.add(`${folder}/log.jsonl`, () =>
    requestDebugPage({ ...request, path: '/debug/logs' }, async (response) => {
      const { lines } = JSON.parse(await textOf(response)) as { readonly lines: readonly unknown[] };
      return lines.map((line) => `${JSON.stringify(line)}\n`).join('');
    }),
  );
  for (const page of PAGES) {
    const name = page.replace('?verbose', '').replace('debug/', '');
    await bundle.add(`${folder}/${name}.txt`, () => readAdminPort({ ...request, path: `/${page}` }));
  }
}

function write(file: string, bytes: Uint8Array): void {
  try {
    // Keep the archive private, and never overwrite a file.
    writeFileSync(file, bytes, { flag: 'wx', mode: 0o600 });
  } catch (cause) {
    throw new SeqError('INVALID_ARGUMENT', `--out '${file}' cannot be written: ${messageOf(cause)}`, { cause });
  }
}

interface TarEntry {
  readonly name: string;
  readonly content: string;
}

/** Packs the entries into a tar archive. Each file is readable only by its owner. */
export function tarOf(entries: readonly TarEntry[]): Promise<Uint8Array> {
  return packTar(
    entries.map(({ name, content }) => ({
      header: { name, size: Buffer.byteLength(content), mode: 0o600 },
      body: content,
    })),
  );
}
