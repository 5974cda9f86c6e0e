import { cpSync, readdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { type Command, run } from '../../harness/processes/run.js';
import { EXAMPLES, FETCH_LIMIT_MS, HERE, installOnce, type Language, LIBRARIES, WORK } from './language.js';

/** These programs are short-lived, so a quick start counts for more than fast code. */
export const QUICK_JVM = ['-XX:TieredStopAtLevel=1', '-XX:+UseSerialGC'];
const MAVEN_ENV = { MAVEN_OPTS: `${process.env['MAVEN_OPTS'] ?? ''} ${QUICK_JVM.join(' ')}` };
const MAVEN_CLASS_PATH = 'org.apache.maven.plugins:maven-dependency-plugin:3.8.1:build-classpath';
const JAVA_VERSION_MIN = 17;

export function java(): Language {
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
