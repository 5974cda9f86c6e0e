import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import gte from 'semver/functions/gte.js';
import { hasCode } from '../base/errors.js';
import { isLoopback } from '../model/address.js';
import { RefusedError } from './exit.js';

/**
 * The minimum version of a dependency. Older versions have known vulnerabilities, so a node refuses to start with them.
 */
interface MinimumVersion {
  readonly name: string;
  /** The chain of packages through which seqsvr depends on it. Empty for Node itself. */
  readonly path: readonly string[];
  readonly least: string;
  readonly why: string;
}

/**
 * package.json requires newer versions, but the lockfile or overrides of an enclosing project take precedence. Update
 * these when a security advisory requires it.
 */
export const MINIMUM_VERSIONS: readonly MinimumVersion[] = [
  {
    name: 'node',
    path: [],
    least: '20.19.0',
    why: 'older versions lack required features and can be crashed by HTTP/2 CONTINUATION frames (CVE-2024-27983)',
  },
  {
    name: '@grpc/grpc-js',
    path: ['@grpc/grpc-js'],
    least: '1.14.4',
    why:
      'a malformed request crashes the server (CVE-2026-48068), ' +
      'a malformed compressed message crashes either side (CVE-2026-48069)',
  },
  {
    name: 'protobufjs',
    path: ['@grpc/grpc-js', '@grpc/proto-loader', 'protobufjs'],
    least: '7.6.3',
    why: 'definitions can run code (CVE-2026-41242), and nested messages exhaust the stack (CVE-2026-48712)',
  },
];

export interface DependencyFinding {
  readonly floor: MinimumVersion;
  /** `undefined` if the package is not installed, which is safe. */
  readonly version: string | undefined;
  readonly isHighEnough: boolean;
}

/** Compares each installed version with its minimum. */
export function dependencyFindings(
  versionOf: (floor: MinimumVersion) => string | undefined = installedVersion,
): DependencyFinding[] {
  return MINIMUM_VERSIONS.map((floor) => {
    const version = versionOf(floor);
    return { floor, version, isHighEnough: version === undefined || gte(version, floor.least) };
  });
}

/** Older versions let any caller of a gRPC port abort the process. Node 20 has no release with this one. */
const NGHTTP2_FIXED = '1.68.1';

/** Describes the defect of this Node's HTTP/2 library and its remedy, if it has it. */
export function http2DefectOf(
  { node, nghttp2 }: Readonly<Record<string, string | undefined>> = process.versions,
): { readonly problem: string; readonly advice: string } | undefined {
  if (nghttp2 === undefined || gte(nghttp2, NGHTTP2_FIXED)) return undefined;
  const found = `Node ${node} with nghttp2 ${nghttp2}`;
  return {
    problem: `on ${found}, any caller of a gRPC port can abort the process (CVE-2026-27135)`,
    advice: `run the latest Node 24, which has nghttp2 ${NGHTTP2_FIXED} or later`,
  };
}

/** The oldest line of Node that gets security fixes. */
const NETWORK_NODE_MIN = '22.0.0';

/** Throws RefusedError if Node is too old to face a network, and one of the listen addresses is not on loopback. */
export function requireNodeFor(addresses: readonly string[], version = process.versions.node): void {
  const exposed = addresses.filter((address) => !isLoopback(address));
  if (exposed.length === 0 || gte(version, NETWORK_NODE_MIN)) return;
  throw new RefusedError(
    `on Node ${version}, a server must listen only on loopback, got ${exposed.join(', ')}: ` +
      'that version gets no security fixes, and any caller of a gRPC port can abort it (CVE-2026-27135); ' +
      'run the latest Node 24',
  );
}

/** Throws RefusedError listing every dependency that is too old, and why. */
export function requireDependencies(findings = dependencyFindings()): void {
  const outdated = findings.filter(({ isHighEnough }) => !isHighEnough);
  if (outdated.length === 0) return;
  const lines = outdated.map(
    ({ floor, version }) => `${floor.name} must be at least ${floor.least}, got ${version}: ${floor.why}`,
  );
  throw new RefusedError(
    `${lines.join('\n')}\nupdate it where seqsvr is installed: ` +
      `npm ls ${outdated.map(({ floor }) => floor.name).join(' ')} shows what holds it back`,
  );
}

function installedVersion({ path }: MinimumVersion): string | undefined {
  if (path.length === 0) return process.versions.node;
  let from: string = import.meta.url;
  for (const name of path) {
    const found = manifestOf(name, from);
    if (found === undefined) return undefined;
    from = found;
  }
  const { version } = JSON.parse(readFileSync(from, 'utf8')) as { readonly version: string };
  return version;
}

function manifestOf(name: string, from: string): string | undefined {
  try {
    return createRequire(from).resolve(`${name}/package.json`);
  } catch (error) {
    if (hasCode(error, 'MODULE_NOT_FOUND')) return undefined;
    throw error;
  }
}
