// `node scripts/api-docs.ts` generates the API references in dist/api: Node's at the top, and the others in their
// folders. It fails on a public type, function or method without a comment, and on a comment's link to a missing name.
import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { delimiter, join, resolve } from 'node:path';
import { goReference } from './site/go-reference.ts';
import { run, runNpm, runPython } from './site/tools.ts';

export const API_FOLDER = join('dist', 'api');
/** TypeDoc needs an older TypeScript than ours, so npm fetches both just for this command. */
const TYPEDOC_PACKAGES = ['typedoc@0.28.20', 'typescript@6.0.3'];
/** The package's entry points (`exports` in package.json). */
const ENTRY_POINTS = ['src/client/client.ts', 'src/client/device.ts', 'src/client/testing.ts', 'src/mark/mark.ts'];
/** Types that the API mentions but callers never need to name. Any other unexported type fails the build. */
const UNNAMED = ['ERRORS', 'Redirect', 'SeenVersion', 'Transport', 'Instant', 'RoutingTable'];
const DOCUMENTED_KINDS = ['Class', 'Interface', 'TypeAlias', 'Function', 'Variable', 'Method', 'Accessor'];
/** The library describes parameters and results in its sentences. */
const MISSING_TAG = /warning: no @(param|return|throws)/;

/** Each library's generator, and the programs that it needs. TypeDoc is first, because it empties its folder. */
const LIBRARIES = [
  { name: 'Node', programs: [], generate: generateNode },
  { name: 'Python', programs: ['python3'], generate: generatePython },
  { name: 'Go', programs: ['go'], generate: generateGo },
  { name: 'Java', programs: ['mvn', 'javadoc'], generate: generateJava },
];

if (import.meta.main) makeApiDocs();

/**
 * Must run in the project folder with the dependencies installed. A library whose programs are missing is skipped,
 * unless `needsAll` is set. Throws with the problems of the first library that has any.
 */
export function makeApiDocs({ needsAll = false } = {}): void {
  for (const { name, programs, generate } of LIBRARIES) {
    const missing = programs.filter((program) => !isInstalled(program));
    if (missing.length > 0 && needsAll) throw new Error(`the reference for ${name} needs ${missing.join(' and ')}`);
    console.log(missing.length > 0 ? `${name}: skipped without ${missing.join(' and ')}` : `${name}: ${generate()}`);
  }
}

function generateNode(): string {
  const each = (flag: string, values: string[]) => values.flatMap((value) => [flag, value]);
  runNpm([
    'exec',
    '--yes',
    ...each('--package', TYPEDOC_PACKAGES),
    '--',
    'typedoc',
    ...each('--entryPoints', ENTRY_POINTS),
    ...each('--intentionallyNotExported', UNNAMED),
    ...each('--requiredToBeDocumented', DOCUMENTED_KINDS),
    ...'--tsconfig tsconfig.json --readme none --excludePrivate --excludeExternals --disableSources'.split(' '),
    ...`--validation.notDocumented --treatWarningsAsErrors --out ${API_FOLDER}`.split(' '),
    // A module is named by its path from this folder, unless its file has a @module tag.
    '--basePath',
    'src/client',
    '--name',
    'seqsvr for Node',
  ]);
  return join(API_FOLDER, 'index.html');
}

function generatePython(): string {
  const [out, library] = [join(API_FOLDER, 'python'), [resolve('clients', 'python')]];
  requireNone('Python', runPython([join('scripts', 'site', 'undocumented.py')], library).stdout.split('\n'));
  runPython(
    ['-m', 'pdoc', '--no-show-source', '--output-directory', out, 'seqsvr', 'seqsvr.asyncio', 'seqsvr.mark'],
    library,
  );
  return join(out, 'index.html');
}

function generateGo(): string {
  const { page, undocumented } = goReference(run('go', ['doc', '-all', '.'], { cwd: join('clients', 'go') }).stdout);
  requireNone('Go', undocumented);
  const file = join(API_FOLDER, 'go', 'README.md');
  mkdirSync(join(file, '..'), { recursive: true });
  writeFileSync(file, page);
  return file;
}

function generateJava(): string {
  const [out, jars] = [join(API_FOLDER, 'java'), resolve(API_FOLDER, 'class-path.txt')];
  const goal = ['dependency:build-classpath', `-Dmdep.outputFile=${jars}`, '-Dmdep.includeScope=compile'];
  run('mvn', ['-B', '-q', '-f', join('clients', 'java'), ...goal]);
  const sources = ['-cp', readFileSync(jars, 'utf8'), '-sourcepath', join('clients', 'java', 'src', 'main', 'java')];
  rmSync(jars);
  const { stderr } = run('javadoc', [
    '-quiet',
    '-Xdoclint:all',
    '-Xmaxwarns',
    '10000',
    ...sources,
    '-d',
    out,
    'seqsvr',
  ]);
  requireNone(
    'Java',
    stderr.split('\n').filter((line) => line.includes('warning:') && !MISSING_TAG.test(line)),
  );
  return join(out, 'index.html');
}

function requireNone(library: string, problems: readonly string[]): void {
  const lines = problems.filter((line) => line !== '');
  if (lines.length > 0) throw new Error(`the ${library} library has undocumented names:\n${lines.join('\n')}`);
}

function isInstalled(program: string): boolean {
  const folders = (process.env['PATH'] ?? '').split(delimiter);
  return folders.some((folder) => ['', '.exe'].some((ending) => existsSync(join(folder, `${program}${ending}`))));
}
