import { cpSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { type Command, type Env, run } from '../../harness/processes/run.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { INBOX_ROUTES } from '../services/routes.ts';
import {
  type Application,
  editFile,
  EXAMPLES,
  FETCH_LIMIT_MS,
  filesIn,
  HERE,
  installOnce,
  type Language,
  LIBRARIES,
  type Service,
  WORK,
} from './language.ts';

/** These programs are short-lived, so a quick start counts for more than fast code. */
export const QUICK_JVM = ['-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC'];
const MAVEN_ENV = { MAVEN_OPTS: `${process.env['MAVEN_OPTS'] ?? ''} ${QUICK_JVM.join(' ')}` };
export const MAVEN_CLASS_PATH = 'org.apache.maven.plugins:maven-dependency-plugin:3.11.0:build-classpath';
const MAVEN_LIMIT_MS = 600_000;
const JAVA_VERSION_MIN = 25;
const PROJECTS = join(WORK, 'maven');
const SPRING_JAR = join(PROJECTS, 'spring-boot/target/spring-inbox-0.jar');
const FORGETFUL_SPRING = 'forgetful-spring';
const CLASS_PATH_FILE = join(WORK, 'java', 'class-path-arguments');

export function java(): Language {
  const folder = join(WORK, 'java');
  const classes = join(folder, 'classes');
  const jars = join(folder, 'jars');
  const pom = join(HERE, 'java', 'pom.xml');
  const sources = [
    join(HERE, 'java'),
    join(EXAMPLES, 'java/src/main/java'),
    join(EXAMPLES, 'jdbc'),
    join(LIBRARIES, 'java/src/main/java/seqsvr'),
  ].flatMap(sourcesIn);
  const builtElsewhere = [
    join(LIBRARIES, 'java/src/test'),
    join(EXAMPLES, 'spring-boot/src'),
    join(projectRoot, 'test/compat'),
  ].flatMap(sourcesIn);
  return {
    name: 'Java',
    fetch: async () => {
      const version = Number(/javac (\d+)/.exec(await run(['javac', '-version']))?.[1]);
      if (!(version >= JAVA_VERSION_MIN)) throw new Error(`javac ${JAVA_VERSION_MIN} or newer is not installed`);
      await installOnce(folder, [pom], async () => {
        await run(['mvn', '-B', '-q', '-f', pom, MAVEN_CLASS_PATH, `-Dmdep.outputFile=${jars}`], {
          env: MAVEN_ENV,
          limitMs: FETCH_LIMIT_MS,
        });
      });
    },
    build: () =>
      installOnce(classes, sources, async () => {
        writeFileSync(CLASS_PATH_FILE, `-cp "${classes}:${readFileSync(jars, 'utf8').trim()}"\n`);
        await run([
          'javac',
          ...QUICK_JVM.map((flag) => `-J${flag}`),
          '-Xlint:all',
          '-Werror',
          `@${CLASS_PATH_FILE}`,
          '-d',
          classes,
          ...sources,
        ]);
      }),
    lint: async () => {
      const exports = ['api', 'code', 'file', 'main', 'parser', 'tree', 'util'].map(
        (name) => `--add-exports=jdk.compiler/com.sun.tools.javac.${name}=ALL-UNNAMED`,
      );
      await run(
        javaCommand(
          ...exports,
          'com.google.googlejavaformat.java.Main',
          '--dry-run',
          '--set-exit-if-changed',
          ...sources,
          ...builtElsewhere,
        ),
      );
    },
    drivers: {
      Jedis: javaCommand('Driver', 'jedis'),
      Lettuce: javaCommand('Driver', 'lettuce'),
      "Spring's StringRedisTemplate": javaCommand('Driver', 'spring'),
    },
    patterns: (url, key, lines) => {
      const source = join(folder, 'Lines.java');
      writeFileSync(source, javaOf(lines));
      return javaCommand(source, url, key);
    },
    library: javaCommand('LibraryDriver'),
    transactions: { Java: javaCommand('TransactionDriver') },
    feeds: { Java: javaCommand('FeedDriver'), 'Java with syncAsync': javaCommand('FeedDriver', 'async') },
    feedCosts: { Java: async () => ['java', `@${CLASS_PATH_FILE}`, 'FeedCost'] },
    connections: [{ name: 'Java', command: javaCommand('Burst') }],
    example: javaCommand('Inbox'),
    documentedExample: async () => {
      await installLibrary();
      return ['mvn', '-B', '-q', '-f', copyProject(join(EXAMPLES, 'java'), 'example'), 'compile', 'exec:java'];
    },
    applications: [springBoot()],
    services: [springService()],
  };
}

/** Returns a command that runs with the built classes and their libraries. */
export function javaCommand(...args: string[]): Command {
  return ['java', ...QUICK_JVM, `@${CLASS_PATH_FILE}`, ...args];
}

/** Returns a fresh copy of a project, because Maven builds beside the sources. */
export function copyProject(from: string, name: string): string {
  const copy = join(PROJECTS, name);
  rmSync(copy, { recursive: true, force: true });
  cpSync(from, copy, { recursive: true, filter: (path) => basename(path) !== 'target' });
  return copy;
}

export function maven(project: string, args: readonly string[], env: Env = {}): Promise<string> {
  return run(['mvn', '-B', '-q', '-f', project, ...args], { env: { ...MAVEN_ENV, ...env }, limitMs: MAVEN_LIMIT_MS });
}

function springBoot(): Application {
  return {
    name: 'Spring Boot',
    hasEndpoint: true,
    build: async () => {
      await installLibrary();
      await maven(copyProject(join(EXAMPLES, 'spring-boot'), 'spring-boot'), ['package']);
    },
    launch: async () => ['java', ...QUICK_JVM, '-jar', SPRING_JAR],
  };
}

/** It runs without QUICK_JVM, because the time to stop must hold with the command of its README. */
function springService(): Service {
  return {
    ...springBoot(),
    routes: INBOX_ROUTES,
    products: ['PostgreSQL', 'MariaDB'],
    forgetful: {
      build: async () => {
        await installLibrary();
        const project = copyProject(join(EXAMPLES, 'spring-boot'), FORGETFUL_SPRING);
        editFile(
          join(project, 'src/main/java/example/inbox/InboxService.java'),
          /return client\.transaction\([^;]*;/,
          `return template.execute(status -> {
            try { return client.write(counterOf(inbox), store::accept); }
            catch (InterruptedException error) { throw new IllegalStateException(error); }
          });`,
        );
        await maven(project, ['package']);
      },
      launch: async () => ['java', ...QUICK_JVM, '-jar', SPRING_JAR.replace('spring-boot', FORGETFUL_SPRING)],
    },
    launch: async (env) => {
      const { protocol, username, host, pathname } = new URL(env['DATABASE_URL']!);
      const mariadb = [
        '--spring.profiles.active=mariadb',
        `--spring.datasource.url=jdbc:mariadb://${host}${pathname}`,
        `--spring.datasource.username=${username}`,
      ];
      return ['java', '-jar', SPRING_JAR, ...(protocol === 'mariadb:' ? mariadb : [])];
    },
  };
}

async function installLibrary(): Promise<void> {
  await maven(copyProject(join(LIBRARIES, 'java'), 'library'), ['install', '-Dmaven.test.skip']);
}

function sourcesIn(folder: string): string[] {
  return filesIn(folder, '.java');
}

function javaOf(lines: readonly string[]): string {
  return `import org.redisson.client.codec.StringCodec;
    import org.springframework.data.redis.support.atomic.RedisAtomicLong;
    class Lines extends Patterns {
      Lines(String[] args) { super(args[0], args[1]); ${lines.map((line) => `show(() -> ${line});`).join(' ')} }
      public static void main(String[] args) { new Lines(args); System.exit(0); }
    }`;
}
