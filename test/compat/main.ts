import { spawn } from 'node:child_process';
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { messageOf } from '../../src/base/errors.ts';
import { projectRoot } from '../harness/project-root.ts';
import { RELEASE_VARIABLE, releasedProgram, RELEASES, sourceOf } from '../harness/releases/released.ts';
import '../harness/built-package.ts';

const USAGE = `node test/compat/main.ts [--release VERSION] [--files NAME,...] [--only TEXT | --short] [--sections N]

Opens the stored data of every release, and runs the clients, scripts and nodes of the newest one beside this program.
Ends with a table of the cases.
  --release    all cases of one of ${RELEASES.map(({ version }) => version).join(', ')}. Default: every release
  --files      only the files test/compat/NAME.compat.ts
  --only       the cases whose names have this text in them. Default: all
  --short      what the CI gate runs: surface, data and upgrade, of the newest release unless --release names another
  --sections   how many the cluster has that is upgraded, at least 3. Default: 300; the default geometry has 42950
  --help       this`;

const SHORT_FILES = ['data', 'surface-*', 'upgrade'];

/** The command itself. Returns its exit code. */
async function main(args: readonly string[]): Promise<number> {
  const options = {
    release: { type: 'string' },
    files: { type: 'string' },
    only: { type: 'string' },
    short: { type: 'boolean', default: false },
    sections: { type: 'string' },
    help: { type: 'boolean', default: false },
  } as const;
  const { values } = parseArgs({ args: [...args], options });
  if (values.help) {
    console.log(USAGE);
    return 0;
  }
  if (values.sections !== undefined && !(Number.isSafeInteger(Number(values.sections)) && Number(values.sections) >= 3))
    throw new Error(`--sections must be a whole number from 3 on, got ${values.sections}`);
  if (values.short && (values.only ?? values.files) !== undefined)
    throw new Error('--short cannot be combined with --only or --files');
  const names = values.files?.split(',');
  const unknown = names?.find((name) => !existsSync(join(projectRoot, fileOf(name))));
  if (unknown !== undefined) throw new Error(`--files must name files in test/compat, got '${unknown}'`);
  const chosen = values.release ?? (values.short ? RELEASES.at(-1)?.version : undefined);
  const releases = RELEASES.filter(({ version }) => chosen === undefined || chosen === version);
  if (releases.length === 0) throw new Error(`--release must name a release, got ${values.release}`);
  // Build now, so that the time of the first case does not include it. The suites of a missing release skip
  // themselves, and the last line counts their cases.
  for (const release of releases) {
    if ((await releasedProgram(sourceOf(release))) === undefined)
      console.log(`skipped: this clone lacks the history to build ${release.version}`);
  }
  const env = {
    ...process.env,
    SEQSVR_COMPAT_SECTIONS: values.sections,
    [RELEASE_VARIABLE]: chosen,
  };
  const only = values.only === undefined ? [] : ['--fgrep', values.only];
  const files = (names ?? (values.short ? SHORT_FILES : ['*'])).map(fileOf);
  return runMocha([...files, ...only, '--fail-zero'], env);
}

function fileOf(name: string): string {
  return `test/compat/${name}.compat.ts`;
}

function runMocha(args: readonly string[], env: NodeJS.ProcessEnv): Promise<number> {
  const mocha = join(projectRoot, 'node_modules', 'mocha', 'bin', 'mocha.js');
  const reporter = join(projectRoot, 'test', 'harness', 'table-reporter.ts');
  const child = spawn(process.execPath, [mocha, '--reporter', reporter, ...args], {
    cwd: projectRoot,
    stdio: 'inherit',
    env,
  });
  // Ctrl-C reaches both; a SIGTERM only this process.
  process.on('SIGTERM', () => child.kill('SIGTERM')).on('SIGINT', () => undefined);
  return new Promise((resolve, reject) => child.once('error', reject).once('exit', (code) => resolve(code ?? 1)));
}

main(process.argv.slice(2)).then(
  (code) => process.exit(code),
  (error: unknown) => {
    console.error(`${messageOf(error)}\n\n${USAGE}`);
    process.exit(2);
  },
);
