import { existsSync, mkdtempSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Command, run } from '../processes/run.ts';
import { projectRoot } from '../project-root.ts';

/** The last release whose libraries for Go and asyncio made a round trip for each command. */
export const BEFORE_PIPELINES = '0.9.0';

const PROGRAMS = join(projectRoot, 'test', 'clients');

const MAVEN_CLASS_PATH = 'org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath';

export interface LibraryBuild {
  /** The checkout whose library the program uses. */
  readonly checkout: string;
  /** A scratch folder, which several builds may share. */
  readonly folder: string;
}

/** Builds a program of test/clients/go with optimized code. */
export async function buildGoProgram(name: string, { checkout, folder }: LibraryBuild): Promise<Command> {
  const [cwd, output] = [join(PROGRAMS, 'go'), mkdtempSync(join(folder, 'go-'))];
  for (const file of ['go.mod', 'go.sum'])
    writeFileSync(join(output, file), readFileSync(join(cwd, file), 'utf8').replace('../../..', checkout));
  const flags = ['-buildvcs=false', `-modfile=${join(output, 'go.mod')}`, '-o', join(output, name)];
  await run(['go', 'build', ...flags, `./${name}`], { cwd, env: { CGO_ENABLED: '0' } });
  return [join(output, name)];
}

/** Compiles a class of test/clients/java together with the library. All builds use this checkout's Lettuce. */
export async function buildJavaProgram(name: string, { checkout, folder }: LibraryBuild): Promise<Command> {
  const [jars, classes] = [join(folder, 'java-jars'), mkdtempSync(join(folder, 'java-'))];
  const pom = join(PROGRAMS, 'java', 'pom.xml');
  if (!existsSync(jars)) await run(['mvn', '-B', '-q', '-f', pom, MAVEN_CLASS_PATH, `-Dmdep.outputFile=${jars}`]);
  const library = join(checkout, 'clients/java/src/main/java/seqsvr');
  const sources = [join(PROGRAMS, 'java', `${name}.java`), ...readdirSync(library).map((file) => join(library, file))];
  const classPath = `${classes}:${readFileSync(jars, 'utf8').trim()}`;
  await run(['javac', '-cp', classPath, '-d', classes, ...sources]);
  return ['java', '-cp', classPath, name];
}

/** Installs redis-py, gevent and valkey-glide, and returns the command of a program in test/clients/python. */
export async function buildPythonProgram(name: string, { checkout, folder }: LibraryBuild): Promise<Command> {
  const [source, packages] = [join(PROGRAMS, 'python'), join(folder, 'python-packages')];
  const pins = ['requirements.txt', 'recipes.txt', 'rivals.txt'].flatMap((file) => ['-c', join(source, file)]);
  const flags = ['--quiet', '--disable-pip-version-check', '--target', packages, ...pins];
  const names = ['redis', 'gevent', 'valkey-glide', 'valkey-glide-sync'];
  if (!existsSync(packages)) await run(['python3', '-m', 'pip', 'install', ...flags, ...names]);
  const path = `PYTHONPATH=${packages}:${join(checkout, 'clients', 'python')}`;
  return ['env', path, 'python3', '-B', join(source, `${name}.py`)];
}
