import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import gte from 'semver/functions/gte.js';
import { hasCode } from '../base/errors.ts';
import { GRPC_TESTED, hasInternals } from '../rpc/server/grpc-internals.ts';
import { RefusedError } from './exit.ts';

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
    least: '26.1.0',
    why: 'older versions lack required features, or any caller of a gRPC port can abort them (CVE-2026-27135)',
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

/** Throws RefusedError if a dependency is too old, or if grpc-js lacks the internals that a server's limits need. */
export function requireDependencies(findings = dependencyFindings()): void {
  requireMinimumVersions(findings);
  if (hasInternals()) return;
  const found = findings.find(({ floor }) => floor.name === '@grpc/grpc-js')?.version;
  throw new RefusedError(
    `@grpc/grpc-js ${found} lacks the internals with which a server limits its callers: ` +
      `remove any override of its version where seqsvr is installed, so that ${GRPC_TESTED} is used`,
  );
}

function requireMinimumVersions(findings: readonly DependencyFinding[]): void {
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
