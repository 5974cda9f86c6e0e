import { once } from 'node:events';
import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type Server } from 'node:net';
import { join } from 'node:path';
import { messageOf } from '../../../src/base/errors.ts';
import { lockPortOf } from '../../harness/ports.ts';
import { type Command, type Env, run } from '../../harness/processes/run.ts';
import type { Product } from '../../harness/processes/sql-pool.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { skip } from '../../harness/skip.ts';
import { until } from '../../harness/until.ts';
import type { Routes } from '../services/routes.ts';

export const FETCH_LIMIT_MS = 180_000;
const LOCK_LIMIT_MS = 900_000;
export const HERE = join(projectRoot, 'test', 'clients');
export const EXAMPLES = join(projectRoot, 'examples');
export const LIBRARIES = join(projectRoot, 'clients');
/** Installed libraries and compiled programs, kept between runs. */
export const WORK = join(projectRoot, 'dist', 'client-libraries');

/** How the programs of one language are fetched, built and run. */
export interface Language {
  readonly name: string;
  /** Throws if the toolchain or the registry is absent. */
  readonly fetch: () => Promise<void>;
  readonly build?: () => Promise<void>;
  /** Runs the usual formatter and linter. Node has none here, because `npm run check` covers it. */
  readonly lint?: () => Promise<void>;
  /** The command of each library's driver. */
  readonly drivers: Readonly<Record<string, Command>>;
  /** The command of the driver of our own library. */
  readonly library?: Command;
  /** The same for its asynchronous client. That driver has only `next`, `write` and `followEarly`, on keys. */
  readonly asyncLibrary?: Command;
  /** The commands of the drivers for transactions.suite.ts, by the name of their client. */
  readonly transactions?: Readonly<Record<string, Command>>;
  /** The same for feed.suite.ts. */
  readonly feeds?: Readonly<Record<string, Command>>;
  /** The same for feed-cost.suite.ts. Each function runs after `build`, and returns a command with optimized code. */
  readonly feedCosts?: Readonly<Record<string, () => Promise<Command>>>;
  readonly connections?: readonly ConnectingLibrary[];
  /** Returns the command that runs lines of docs/redis.md. See patterns.suite.ts. */
  readonly patterns?: (url: string, key: string, lines: readonly string[]) => Command;
  readonly example?: Command;
  /** Returns the command that the example's README gives, if the one above is a shortcut. */
  readonly documentedExample?: () => Promise<Command>;
  readonly applications?: readonly Application[];
  readonly services?: readonly Service[];
}

/** A variant of our library that connections.suite.ts runs. */
export interface ConnectingLibrary {
  /** It starts with the language's name, so that `--only` selects all variants of a language. */
  readonly name: string;
  /** A driver of burst.ts. */
  readonly command: Command;
  /** Runs after the language's own `fetch` and `build`. */
  readonly build?: () => Promise<void>;
  /** How often the application's own pool dials a stopped node before it reports a failure. Default 1. */
  readonly dialCount?: number;
  readonly usesGrpc?: boolean;
}

/** A web application that applications.suite.ts drives. The README of the suites has its endpoints. */
export interface Application {
  readonly name: string;
  /** Whether its devices use the library's endpoint at /sync/USER, and not routes of its own. */
  readonly hasEndpoint?: boolean;
  /** Runs after the language's own `fetch` and `build`, and before any server starts. */
  readonly build?: () => Promise<void>;
  /** Prepares the database if necessary, and returns the server's command. That gets `env`, and ends on SIGTERM. */
  readonly launch: (env: Env) => Promise<Command>;
}

/** A complete service that services.suite.ts drives. Its `env` also has MARK and DATABASE_URL. */
export interface Service extends Application {
  readonly routes: Routes;
  readonly products: readonly Product[];
  /** The same service, whose code leaves out the library's `transaction` around that of its framework. */
  readonly forgetful?: Pick<Application, 'build' | 'launch'>;
}

/** Fetches and builds a language, or skips the test if that fetch fails. */
export async function prepare(context: Mocha.Context, { name, fetch, build }: Language): Promise<void> {
  const why = await fetch().then(() => undefined, messageOf);
  if (why !== undefined) skip(context, `the libraries of ${name} could not be fetched: ${why}`);
  await build?.();
}

/** Installs into an empty folder, unless the folder already holds what these files pin. Suites may share it. */
export async function installOnce(
  folder: string,
  pinFiles: readonly string[],
  install: () => Promise<void>,
): Promise<void> {
  const stamp = join(folder, '.installed');
  const pins = pinFiles.map((file) => readFileSync(file, 'utf8')).join('');
  const lock = await until(`no other suite installs into ${folder}`, LOCK_LIMIT_MS, () => lockOf(folder));
  try {
    if (existsSync(stamp) && readFileSync(stamp, 'utf8') === pins) return;
    rmSync(folder, { recursive: true, force: true });
    mkdirSync(folder, { recursive: true });
    await install();
    writeFileSync(stamp, pins);
  } finally {
    lock.close();
  }
}

/** Rejects while another process has the lock, which is a port, so that even a killed process releases it. */
async function lockOf(folder: string): Promise<Server> {
  const server = createServer();
  await once(server.listen(lockPortOf(folder), '127.0.0.1'), 'listening');
  return server;
}

export function filesIn(folder: string, ending: string): string[] {
  const names = readdirSync(folder, { recursive: true, encoding: 'utf8' });
  return names.filter((name) => name.endsWith(ending)).map((name) => join(folder, name));
}

/** Installs the dependencies of a package.json, without their install scripts. */
export function installNodePackages(folder: string, pinFile: string, limitMs = FETCH_LIMIT_MS): Promise<void> {
  return installOnce(folder, [pinFile], async () => {
    cpSync(pinFile, join(folder, 'package.json'));
    const flags = ['--no-package-lock', '--no-audit', '--no-fund', '--ignore-scripts'];
    await run(['npm', 'install', '--prefix', folder, ...flags], { limitMs });
  });
}

/** Replaces a text that a file must contain. */
export function editFile(file: string, text: string | RegExp, replacement: string): void {
  const content = readFileSync(file, 'utf8');
  const edited = content.replace(text, replacement);
  if (edited === content) throw new Error(`${file} does not contain ${String(text)}`);
  writeFileSync(file, edited);
}
