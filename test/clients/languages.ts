import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { projectRoot } from '../harness/project-root.js';
import { type Command, type Env, run } from '../harness/processes/run.js';

const FETCH_LIMIT_MS = 180_000;
const HERE = join(projectRoot, 'test', 'clients');
const EXAMPLES = join(projectRoot, 'examples');
const LIBRARIES = join(projectRoot, 'clients');
/** Installed libraries and compiled programs, kept between runs. */
const WORK = join(projectRoot, 'dist', 'client-libraries');
/** These programs are short-lived, so a quick start counts for more than fast code. */
const QUICK_JVM = ['-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC'];
const QUICK_GO = {
  GOFLAGS: `'-gcflags=all=-N -l -dwarf=false' -ldflags=-w -buildvcs=false`,
  CGO_ENABLED: '0',
  GOGC: '400',
};
const MAVEN_ENV = { MAVEN_OPTS: `${process.env['MAVEN_OPTS'] ?? ''} ${QUICK_JVM.join(' ')}` };
const MAVEN_CLASS_PATH = 'org.apache.maven.plugins:maven-dependency-plugin:3.8.1:build-classpath';
const JAVA_VERSION_MIN = 17;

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
  /** Returns the command that runs lines of docs/redis.md. See patterns.suite.ts. */
  readonly patterns?: (url: string, key: string, lines: readonly string[]) => Command;
  readonly example?: Command;
  /** Returns the command that the example's README gives, if the one above is a shortcut. */
  readonly documentedExample?: () => Promise<Command>;
}

export const LANGUAGES: readonly Language[] = [node(), python(), go(), java(), php(), ruby()];

/** Returns the environment in which every language trusts a CA. Java needs its own form of the file. */
export async function trustIn(caFile: string, { hasJava }: { readonly hasJava: boolean }): Promise<Env> {
  const env = { NODE_EXTRA_CA_CERTS: caFile, SSL_CERT_FILE: caFile };
  if (!hasJava) return env;
  const store = `${caFile}.p12`;
  await run([
    'keytool',
    ...QUICK_JVM.map((flag) => `-J${flag}`),
    '-importcert',
    '-noprompt',
    '-file',
    caFile,
    '-keystore',
    store,
    '-storepass',
    'changeit',
  ]);
  return {
    ...env,
    JDK_JAVA_OPTIONS: `-Djavax.net.ssl.trustStore=${store} -Djavax.net.ssl.trustStorePassword=changeit`,
  };
}

function node(): Language {
  const folder = join(WORK, 'node');
  const pins = join(HERE, 'node', 'package.json');
  const driver = (library: string): Command => [
    process.execPath,
    join(projectRoot, 'dist/test/clients/node/driver.js'),
    library,
    folder,
  ];
  return {
    name: 'Node',
    fetch: () =>
      installOnce(folder, [pins], async () => {
        cpSync(pins, join(folder, 'package.json'));
        await run(
          ['npm', 'install', '--prefix', folder, '--no-package-lock', '--no-audit', '--no-fund', '--ignore-scripts'],
          {
            limitMs: FETCH_LIMIT_MS,
          },
        );
      }),
    drivers: { ioredis: driver('ioredis'), 'node-redis': driver('node-redis') },
  };
}

function python(): Language {
  const folder = join(WORK, 'python');
  const sources = [join(HERE, 'python'), join(EXAMPLES, 'python'), join(LIBRARIES, 'python')];
  const pins = [join(HERE, 'python/requirements.txt')];
  const ruff = (...args: string[]) =>
    run([join(folder, 'bin', 'ruff'), ...args, '--no-cache', '--config', join(HERE, 'python/ruff.toml'), ...sources]);
  const installed = join(WORK, 'python-library');
  const pip = (target: string, ...args: string[]) =>
    run(
      [
        'python3',
        '-m',
        'pip',
        'install',
        '--quiet',
        '--disable-pip-version-check',
        '--no-compile',
        '--target',
        target,
        ...args,
      ],
      { limitMs: FETCH_LIMIT_MS },
    );
  const script = (...args: string[]): Command => ['env', `PYTHONPATH=${folder}:${installed}`, 'python3', '-B', ...args];
  return {
    name: 'Python',
    fetch: () =>
      installOnce(folder, pins, async () => void (await pip(folder, ...pins.flatMap((file) => ['-r', file])))),
    build: async () => void (await pip(installed, '--upgrade', '--no-deps', join(LIBRARIES, 'python'))),
    lint: async () => {
      await ruff('format', '--diff');
      await ruff('check');
      const typed = [join(LIBRARIES, 'python/seqsvr'), join(EXAMPLES, 'python'), join(HERE, 'python/library.py')];
      await run(script('-m', 'mypy', '--strict', '--cache-dir', join(WORK, 'mypy'), ...typed));
    },
    drivers: { 'redis-py': script(join(HERE, 'python/driver.py')) },
    patterns: (url, key, lines) => script(join(HERE, 'python/patterns.py'), url, key, ...lines),
    library: script(join(HERE, 'python/library.py')),
    example: script(join(EXAMPLES, 'python/inbox.py')),
  };
}

function go(): Language {
  const programs = { driver: join(HERE, 'go'), library: join(HERE, 'go/library'), example: join(EXAMPLES, 'go') };
  const modules = { ...programs, chat: join(EXAMPLES, 'chat'), ours: join(LIBRARIES, 'go') };
  const binary = (name: string): string => join(WORK, 'go', name);
  return {
    name: 'Go',
    fetch: async () => {
      for (const cwd of Object.values(modules)) await run(['go', 'mod', 'download'], { cwd, limitMs: FETCH_LIMIT_MS });
    },
    build: async () => {
      for (const [name, cwd] of Object.entries(programs))
        await run(['go', 'build', '-o', binary(name), '.'], { cwd, env: QUICK_GO });
    },
    lint: async () => {
      const difference = await run(['gofmt', '-d', ...Object.values(modules)]);
      if (difference !== '') throw new Error(`gofmt would change:\n${difference}`);
      for (const cwd of Object.values(modules)) await run(['go', 'vet', '.'], { cwd, env: QUICK_GO });
    },
    drivers: { 'go-redis': [binary('driver')] },
    library: [binary('library')],
    example: [binary('example')],
  };
}

function java(): Language {
  const folder = join(WORK, 'java');
  const pom = join(HERE, 'java', 'pom.xml');
  const sources = [
    join(HERE, 'java'),
    join(EXAMPLES, 'java/src/main/java'),
    join(LIBRARIES, 'java/src/main/java/seqsvr'),
  ].flatMap((from) => readdirSync(from).flatMap((name) => (name.endsWith('.java') ? [join(from, name)] : [])));
  const argumentFile = join(folder, 'class-path-arguments');
  const classPath = `@${argumentFile}`;
  const main = (...args: string[]): Command => ['java', ...QUICK_JVM, classPath, ...args];
  return {
    name: 'Java',
    fetch: async () => {
      const version = Number(/javac (\d+)/.exec(await run(['javac', '-version']))?.[1]);
      if (!(version >= JAVA_VERSION_MIN)) throw new Error(`javac ${JAVA_VERSION_MIN} or newer is not installed`);
      await installOnce(folder, [pom], async () => {
        const jars = join(folder, 'jars');
        await run(['mvn', '-B', '-q', '-f', pom, MAVEN_CLASS_PATH, `-Dmdep.outputFile=${jars}`], {
          env: MAVEN_ENV,
          limitMs: FETCH_LIMIT_MS,
        });
        writeFileSync(argumentFile, `-cp "${folder}:${readFileSync(jars, 'utf8').trim()}"\n`);
      });
    },
    build: async () => {
      await run([
        'javac',
        ...QUICK_JVM.map((flag) => `-J${flag}`),
        '-Xlint:all',
        '-Werror',
        classPath,
        '-d',
        folder,
        ...sources,
      ]);
    },
    lint: async () => {
      const exports = ['api', 'code', 'file', 'main', 'parser', 'tree', 'util'].map(
        (name) => `--add-exports=jdk.compiler/com.sun.tools.javac.${name}=ALL-UNNAMED`,
      );
      await run(
        main(...exports, 'com.google.googlejavaformat.java.Main', '--dry-run', '--set-exit-if-changed', ...sources),
      );
    },
    drivers: {
      Jedis: main('Driver', 'jedis'),
      Lettuce: main('Driver', 'lettuce'),
      "Spring's StringRedisTemplate": main('Driver', 'spring'),
    },
    patterns: (url, key, lines) => {
      const source = join(folder, 'Lines.java');
      writeFileSync(source, javaOf(lines));
      return main(source, url, key);
    },
    library: main('LibraryDriver'),
    example: main('Inbox'),
    documentedExample: async () => {
      // Maven builds beside the sources, so it gets copies.
      cpSync(join(LIBRARIES, 'java'), join(folder, 'library'), { recursive: true });
      await run(['mvn', '-B', '-q', '-f', join(folder, 'library', 'pom.xml'), 'install'], {
        env: MAVEN_ENV,
        limitMs: FETCH_LIMIT_MS,
      });
      cpSync(join(EXAMPLES, 'java'), join(folder, 'example'), { recursive: true });
      return ['mvn', '-B', '-q', '-f', join(folder, 'example', 'pom.xml'), 'compile', 'exec:java'];
    },
  };
}

function javaOf(lines: readonly string[]): string {
  return `import org.redisson.client.codec.StringCodec;
    import org.springframework.data.redis.support.atomic.RedisAtomicLong;
    class Lines extends Patterns {
      Lines(String[] args) { super(args[0], args[1]); ${lines.map((line) => `show(() -> ${line});`).join(' ')} }
      public static void main(String[] args) { new Lines(args); System.exit(0); }
    }`;
}

/** PHP and Ruby take their libraries from the system's packages. */
function php(): Language {
  return {
    name: 'PHP',
    fetch: async () => void (await run(['php', '--ri', 'redis'])),
    lint: async () => void (await run(['phpcs', '--standard=PSR12', join(HERE, 'php')])),
    drivers: { phpredis: ['php', join(HERE, 'php/driver.php')] },
    patterns: (url, key, lines) => ['php', join(HERE, 'php/patterns.php'), url, key, ...lines],
  };
}

function ruby(): Language {
  return {
    name: 'Ruby',
    fetch: async () => void (await run(['ruby', '-e', "require 'redis'"])),
    lint: async () => void (await run(['rubocop', '--cache', 'false', join(HERE, 'ruby')])),
    drivers: { 'redis-rb': ['ruby', join(HERE, 'ruby/driver.rb')] },
    patterns: (url, key, lines) => ['ruby', join(HERE, 'ruby/patterns.rb'), url, key, ...lines],
  };
}

/** Installs into an empty folder, unless the folder already holds what these files pin. */
async function installOnce(folder: string, pinFiles: readonly string[], install: () => Promise<void>): Promise<void> {
  const stamp = join(folder, '.installed');
  const pins = pinFiles.map((file) => readFileSync(file, 'utf8')).join('');
  if (existsSync(stamp) && readFileSync(stamp, 'utf8') === pins) return;
  rmSync(folder, { recursive: true, force: true });
  mkdirSync(folder, { recursive: true });
  await install();
  writeFileSync(stamp, pins);
}
