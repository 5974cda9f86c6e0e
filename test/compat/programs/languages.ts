import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { basename, delimiter, join, relative } from 'node:path';
import { type Command, run } from '../../harness/processes/run.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { editedPrograms, withUpgradeSteps } from '../breaks.ts';

const PROGRAMS = join(projectRoot, 'test', 'compat', 'programs');
/** The version that an application had installed at the time of release 0.4.0. */
const REDIS_PY = 'redis==8.2.1';
const MAVEN_CLASS_PATH = 'org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath';
/** These programs are short-lived, so a quick build and start count for more than fast code. */
const QUICK_JVM = ['-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC'];
const QUICK_GO = { GOFLAGS: `'-gcflags=all=-N -l -dwarf=false' -ldflags=-w -buildvcs=false`, CGO_ENABLED: '0' };

export interface Language {
  readonly name: string;
  readonly tool: string;
  /** How long a program keeps a fast machine busy before its first answer, if that is long. */
  readonly startMs?: number;
  /** Builds the programs in the new `folder` with the library of `checkout`. */
  readonly build: (checkout: string, folder: string) => Promise<Program[]>;
}

export interface Program {
  readonly name: string;
  readonly command: Command;
}

/** Each program gets its library through the language's package manager, under the released name. */
export const LANGUAGES: readonly Language[] = [
  { name: 'Go', tool: 'go', build: buildGo },
  { name: 'Python', tool: 'python3', build: buildPython },
  { name: 'Java', tool: 'mvn', startMs: 1_000, build: buildJava },
];

/** The frozen programs. Go has no program for callbacks. */
const FROZEN = [
  { go: 'program', python: 'program.py', java: 'Program' },
  { python: 'callbacks.py', java: 'Callback' },
  { go: 'program/failover', python: 'failover.py', java: 'Failover' },
  { go: 'program/scopes', python: 'scopes.py', java: 'Scopes' },
  { go: 'program/transactions', python: 'transactions.py', java: 'Transactions' },
  { go: 'program/feeds', python: 'feeds.py', java: 'Feeds' },
  { go: 'program/sharing', python: 'sharing.py', java: 'Sharing' },
  { go: 'program/many', python: 'many.py', java: 'Many' },
];

type Folder = 'go' | 'python' | 'java';

function programsOf(language: Folder, commandOf: (name: string) => Command): Program[] {
  return FROZEN.flatMap(({ [language]: name }) => (name === undefined ? [] : { name, command: commandOf(name) }));
}

/** Copies the sources of a language. For the current library, it does the upgrade steps in the copies. */
function copySources(language: Folder, checkout: string, folder: string): void {
  cpSync(join(PROGRAMS, language), folder, { recursive: true });
  for (const program of editedPrograms().filter((name) => name.startsWith(`${language}/`))) {
    const copy = join(folder, relative(language, program));
    const source = readFileSync(copy, 'utf8');
    writeFileSync(copy, withUpgradeSteps(program, source, { isUpgraded: checkout === projectRoot }));
  }
}

async function buildGo(checkout: string, folder: string): Promise<Program[]> {
  copySources('go', checkout, folder);
  const go = (...args: string[]) => run(['go', ...args], { cwd: folder, env: QUICK_GO });
  await go('mod', 'init', 'program');
  await go('mod', 'edit', '-require', 'seqsvr@v0.0.0', '-replace', `seqsvr=${join(checkout, 'clients', 'go')}`);
  await go('mod', 'tidy');
  const programs = programsOf('go', (name) => [join(folder, 'bin', basename(name))]);
  const packages = programs.map(({ name }) => name);
  await go('vet', ...packages);
  await go('build', '-o', 'bin/', ...packages);
  return programs;
}

async function buildPython(checkout: string, folder: string): Promise<Program[]> {
  const [library, program] = [join(folder, 'library'), join(folder, 'program')];
  copySources('python', checkout, program);
  const flags = ['--quiet', '--disable-pip-version-check', '--no-compile', '--target', library];
  await run(['python3', '-m', 'pip', 'install', ...flags, REDIS_PY, join(checkout, 'clients', 'python')]);
  return programsOf('python', (file) => ['env', `PYTHONPATH=${library}`, 'python3', join(program, file)]);
}

/** Builds library and program as two modules, so that nothing is installed in the user's Maven repository. */
async function buildJava(checkout: string, folder: string): Promise<Program[]> {
  const [library, program] = [join(folder, 'library'), join(folder, 'program')];
  cpSync(join(checkout, 'clients', 'java'), library, { recursive: true });
  copySources('java', checkout, program);
  writeFileSync(
    join(folder, 'pom.xml'),
    `<project>
      <modelVersion>4.0.0</modelVersion>
      <groupId>example</groupId><artifactId>both</artifactId><version>0</version><packaging>pom</packaging>
      <modules><module>library</module><module>program</module></modules>
    </project>`,
  );
  const version = /<version>(.*?)<\/version>/.exec(readFileSync(join(library, 'pom.xml'), 'utf8'))?.[1];
  const flags = ['-B', '-q', '-pl', 'program', '-am', `-Dseqsvr.version=${version}`, '-Dmdep.outputFile=jars'];
  const env = { MAVEN_OPTS: [process.env['MAVEN_OPTS'] ?? '', ...QUICK_JVM].join(' ') };
  await run(['mvn', ...flags, 'compile', MAVEN_CLASS_PATH], { cwd: folder, env });
  const classPath = [join(program, 'target', 'classes'), readFileSync(join(program, 'jars'), 'utf8').trim()];
  return programsOf('java', (name) => ['java', ...QUICK_JVM, '-cp', classPath.join(delimiter), name]);
}
