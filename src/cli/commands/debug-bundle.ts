import { Buffer } from 'node:buffer';
import { writeFileSync } from 'node:fs';
import { gzipSync } from 'node:zlib';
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
import { wireOf } from '../dial.js';
import type { Probes } from '../doctor/probes.js';
import { inspectCluster } from '../inspect.js';
import { type Output, print, toJson } from '../output.js';
import { DOCTOR_PARTS, examine } from './doctor.js';

/** How long one page may take, in ms. */
const PAGE_LIMIT_MS = 3_000;
/** Admin ports and configs that are looked at: with PAGE_BYTES_MAX of admin-port.ts the bound of the whole. */
export const BUNDLE_SOURCES_MAX = 16;

/** What is asked of each admin port; an AllocSvr says that it has no Raft. */
const PAGES = ['metrics', 'readyz?verbose', 'debug/status', 'debug/raft', 'debug/sections', 'debug/config'];

export interface BundleArgs extends ConnectionArgs {
  readonly out: string;
  /** `host:port` of adminListen. */
  readonly admins: readonly string[];
  readonly configs: readonly string[];
}

/**
 * `seqctl debug bundle`: what a helper needs to see, in one archive. What cannot be had is named in it. Configs are there as
 * settings without secrets and paths, never as files. Throws INVALID_ARGUMENT when the archive is there already.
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
  const madeAtMs = clock.wallMs();
  await add('versions.json', () =>
    toJson('DebugVersions', {
      version: programVersion(),
      node: process.version,
      platform: process.platform,
      time: isoTime(madeAtMs),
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
  write(args.out, gzipSync(tarOf(entries, madeAtMs / 1_000)));
  const files = entries.map(({ name }) => name);
  print(output, args.output, { kind: 'DebugBundle', body: { file: args.out, files, missing }, table: `${args.out}: ${files.length} files\n` });
  for (const line of missing) output.talk(`not in it: ${line}`);
  return EXIT.ok;
}

/** What a config comes to, without secrets and paths. Of a bad one only where it is bad: its words may be a secret in the wrong place. */
export function redactedConfig(file: string): string {
  const { config, document, problems } = examineConfig(readTextFile(file), file);
  if (config === undefined) return toJson('ConfigProblems', { problems: problems.map(({ line, key }) => ({ line, key })) });
  return toJson('ConfigSettings', { role: config.role, settings: settingsOf(config, document, { isRedacted: true }) });
}

async function statusOf(args: BundleArgs, clock: Clock): Promise<string> {
  const { endpoints, timeoutMs } = args;
  quietGrpc();
  const pool = new ChannelPool({ clock, wire: wireOf(args) });
  try {
    const { answers } = await inspectCluster(endpoints, { pool, clock, timeoutMs });
    return toJson('DebugNodes', { nodes: answers });
  } finally {
    pool.close();
  }
}

function write(file: string, bytes: Uint8Array): void {
  try {
    // Not for others' eyes, and nothing is overwritten.
    writeFileSync(file, bytes, { flag: 'wx', mode: 0o600 });
  } catch (cause) {
    throw new SeqError('INVALID_ARGUMENT', `--out '${file}' cannot be written: ${messageOf(cause)}`, { cause });
  }
}

/** A file of an archive. */
export interface TarEntry {
  /** At most 100 bytes, without a slash at its beginning. */
  readonly name: string;
  readonly content: string;
}

const BLOCK_BYTES = 512;
const NAME_BYTES_MAX = 100;

/** A ustar archive of plain files, each readable by its owner only. `seconds` since 1970 is when they were made. Pure. Throws INVALID_ARGUMENT. */
export function tarOf(entries: readonly TarEntry[], seconds: number): Buffer {
  const parts = entries.flatMap(({ name, content }) => {
    const bytes = Buffer.from(content, 'utf8');
    return [headerOf(name, bytes.length, seconds), bytes, Buffer.alloc(-bytes.length & (BLOCK_BYTES - 1))];
  });
  // Two empty blocks are its end.
  return Buffer.concat([...parts, Buffer.alloc(2 * BLOCK_BYTES)]);
}

function headerOf(name: string, sizeBytes: number, seconds: number): Buffer {
  if (name === '' || name.startsWith('/') || Buffer.byteLength(name) > NAME_BYTES_MAX)
    throw new SeqError('INVALID_ARGUMENT', `a file of an archive has a name of 1 to ${NAME_BYTES_MAX} bytes without a leading slash, got '${name}'`);
  const header = Buffer.alloc(BLOCK_BYTES);
  header.write(name, 0, 'utf8');
  header.write(octal(0o600, 7), 100, 'latin1');
  header.write(octal(0, 7), 108, 'latin1');
  header.write(octal(0, 7), 116, 'latin1');
  header.write(octal(sizeBytes, 11), 124, 'latin1');
  header.write(octal(seconds, 11), 136, 'latin1');
  // The sum counts its own field as spaces.
  header.write('        ', 148, 'latin1');
  header.write('0', 156, 'latin1');
  header.write('ustar\u000000', 257, 'latin1');
  header.write(
    `${octal(
      header.reduce((sum, byte) => sum + byte, 0),
      6,
    )}\u0000 `,
    148,
    'latin1',
  );
  return header;
}

function octal(value: number, digits: number): string {
  return Math.floor(value).toString(8).padStart(digits, '0');
}
