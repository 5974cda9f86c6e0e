import { Buffer } from 'node:buffer';
import { writeFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';
import { packTar } from 'modern-tar';
import { type Clock, isoTime } from '../../base/clock.js';
import { messageOf, SeqError } from '../../base/errors.js';
import { readTextFile } from '../../base/text-file.js';
import { examineConfig } from '../../config/config.js';
import { settingsOf } from '../../config/reference.js';
import { dependencyFindings } from '../../daemon/dependency-floors.js';
import { EXIT } from '../../daemon/exit.js';
import { programVersion } from '../../daemon/version.js';
import { ChannelPool } from '../../rpc/client/channel-pool.js';
import { quietGrpc } from '../../rpc/server/server.js';
import { readAdminPort } from '../admin-client.js';
import type { ConnectionArgs } from '../connection.js';
import { transportOf } from '../dial.js';
import type { Probes } from '../doctor/probes.js';
import { inspectCluster } from '../inspect.js';
import { type Output, print, toJson } from '../output.js';
import { DOCTOR_PARTS, examine } from './doctor.js';

/** The timeout for one admin page. */
const PAGE_LIMIT_MS = 3_000;
/** The maximum number of admin ports and config files. With PAGE_BYTES_MAX (admin-client.ts) it bounds the bundle. */
export const BUNDLE_SOURCES_MAX = 16;

/** The pages requested from each admin port. An AllocSvr answers debug/raft with an error. */
const PAGES = ['metrics', 'readyz?verbose', 'debug/status', 'debug/raft', 'debug/sections', 'debug/config'];

interface BundleArgs extends ConnectionArgs {
  readonly out: string;
  /** `host:port` of adminListen. */
  readonly admins: readonly string[];
  readonly configs: readonly string[];
}

/**
 * `seqctl debug bundle` collects troubleshooting data in one archive, with a list of what could not be collected.
 * Config files are included only as redacted settings. Throws INVALID_ARGUMENT if the archive exists.
 */
export async function debugBundle(args: BundleArgs, { output, probes }: { readonly output: Output; readonly probes: Probes }): Promise<number> {
  const { clock } = probes;
  const missing: string[] = [];
  const entries: TarEntry[] = [];
  const add = async (name: string, make: () => Promise<string> | string): Promise<void> => {
    try {
      entries.push({ name: `seqsvr-debug/${name}`, content: await make() });
    } catch (error) {
      missing.push(`${name}: ${messageOf(error)}`);
    }
  };
  await add('versions.json', () =>
    toJson('DebugVersions', {
      version: programVersion(),
      node: process.version,
      platform: process.platform,
      time: isoTime(clock.wallMs()),
      dependencies: dependencyFindings(),
    }),
  );
  await add('nodes.json', () => statusOf(args, clock));
  for (const admin of args.admins) {
    for (const page of PAGES) {
      const name = page.replace('?verbose', '').replace('debug/', '');
      await add(`http/${admin.replaceAll(/[^\w.-]/g, '_')}/${name}.txt`, () =>
        readAdminPort({ admin, path: `/${page}`, tls: args.tls, timeoutMs: PAGE_LIMIT_MS, clock }),
      );
    }
  }
  for (const [at, file] of args.configs.entries()) {
    await add(`configs/${at + 1}.json`, () => redactedConfig(file));
    await add(`configs/${at + 1}-tls.json`, async () =>
      toJson('Doctor', { findings: await examine({ parts: ['tls'], config: file, folder: undefined, endpoints: [] }, probes) }),
    );
  }
  await add('doctor.json', async () => {
    const findings = await examine(
      { parts: DOCTOR_PARTS.filter((part) => part !== 'config'), config: undefined, folder: undefined, endpoints: args.endpoints, tls: args.tls },
      probes,
    );
    return toJson('Doctor', { findings });
  });
  entries.push({ name: 'seqsvr-debug/missing.txt', content: missing.map((line) => `${line}\n`).join('') });
  write(args.out, gzipSync(await tarOf(entries)));
  const files = entries.map(({ name }) => name);
  print(output, args.output, { kind: 'DebugBundle', body: { file: args.out, files, missing }, table: `${args.out}: ${files.length} files\n` });
  for (const line of missing) output.talk(`not collected: ${line}`);
  return EXIT.ok;
}

/**
 * Returns the settings without secrets and paths. For an invalid file it returns only the locations of the problems,
 * because an invalid value may be a misplaced secret.
 */
export function redactedConfig(file: string): string {
  const { config, document, problems } = examineConfig(readTextFile(file), file);
  if (config === undefined) return toJson('ConfigProblems', { problems: problems.map(({ line, key }) => ({ line, key })) });
  return toJson('ConfigSettings', { role: config.role, settings: settingsOf(config, document, { isRedacted: true }) });
}

async function statusOf(args: BundleArgs, clock: Clock): Promise<string> {
  const { endpoints, timeoutMs } = args;
  quietGrpc();
  const pool = new ChannelPool({ clock, wire: transportOf(args) });
  try {
    const { answers } = await inspectCluster(endpoints, { pool, clock, timeoutMs });
    return toJson('DebugNodes', { nodes: answers });
  } finally {
    pool.close();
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
  return packTar(entries.map(({ name, content }) => ({ header: { name, size: Buffer.byteLength(content), mode: 0o600 }, body: content })));
}
