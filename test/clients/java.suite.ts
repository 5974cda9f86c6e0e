import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { run } from '../harness/processes/run.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { copyProject, java, maven, MAVEN_CLASS_PATH, QUICK_JVM } from './languages/java.ts';
import { HERE, LIBRARIES } from './languages/language.ts';

const LIMIT_MS = 900_000;
const VERSIONS = [
  { name: 'newest', profile: [], lettuce: 'lettuce-core-7.', netty: '4.2', firstUid: 0 },
  { name: 'oldest', profile: ['-Poldest'], lettuce: 'lettuce-core-6.3.0', netty: '4.1', firstUid: 300 },
];
const NETTY_4_1 = `<dependencyManagement><dependencies><dependency>
  <groupId>io.netty</groupId><artifactId>netty-bom</artifactId><version>4.1.127.Final</version>
  <type>pom</type><scope>import</scope>
</dependency></dependencies></dependencyManagement>`;
const README = readFileSync(join(projectRoot, 'clients/java/README.md'), 'utf8');

describe('the Java library', function () {
  this.timeout(LIMIT_MS).slow(LIMIT_MS);
  let project: string;

  before(async function () {
    const why = await java()
      .fetch()
      .then(() => undefined, messageOf);
    if (why !== undefined) skip(this, `the libraries of Java could not be fetched: ${why}`);
    project = copyProject(join(LIBRARIES, 'java'), 'versions');
    await maven(project, ['compile']);
  });

  for (const { name, profile } of VERSIONS) {
    // An application runs the same classes, whichever versions it selects, so they are not compiled again.
    it(`passes its unit tests with the ${name} Lettuce and Spring (long)`, () =>
      maven(project, [...profile, '-Dmaven.main.skip', 'test']));
  }

  it("runs the README's fixture, with the Lettuce that it names for Netty 4.1", async () => {
    const [fixture] = /^static Process node;[^`]+/m.exec(README)!;
    const lettuce = /Netty 4\.1.*`io.lettuce:lettuce-core:(.+?)`/.exec(README)![1]!;
    const copy = copyProject(join(LIBRARIES, 'java'), 'fixture');
    const pom = join(copy, 'pom.xml');
    writeFileSync(pom, readFileSync(pom, 'utf8').replace('<build>', `${NETTY_4_1}<build>`));
    writeFileSync(
      join(copy, 'src/test/java/ReadmeTest.java'),
      `import io.lettuce.core.RedisClient; import java.nio.file.Path; import seqsvr.*;
      import org.junit.jupiter.api.*; import org.junit.jupiter.api.io.TempDir;
      class ReadmeTest { ${fixture} @Test void next() { Assertions.assertEquals(1, client.next(Counter.key("a"))); } }`,
    );
    const PATH = `${join(projectRoot, 'bin')}:${process.env['PATH']}`;
    await maven(copy, [`-Dlettuce.version=${lettuce}`, '-Dtest=ReadmeTest', 'test'], { PATH });
  });

  describe('on a cluster', () => {
    let cluster: TestCluster;

    before(async () => {
      const storeConfig = { geometry: { firstUid: 0, lastUid: 599, uidsPerSection: 100 } };
      cluster = await TestCluster.start({ stores: 1, allocs: 1, extraPorts: ['redisListen'], storeConfig });
    });

    after(() => cluster?.dispose());

    for (const { name, profile, lettuce, netty, firstUid } of VERSIONS) {
      it(`runs every operation with the ${name} Lettuce, on Netty ${netty} and without Spring`, async () => {
        const jarsFile = join(project, `${name}-jars`);
        await maven(project, [...profile, MAVEN_CLASS_PATH, '-DincludeScope=runtime', `-Dmdep.outputFile=${jarsFile}`]);
        const jars = readFileSync(jarsFile, 'utf8').trim();
        expect(jars).to.include(lettuce).and.include(`netty-handler-${netty}.`).and.not.include('springframework');
        const classPath = `${join(project, 'target/classes')}:${jars}`;
        const url = `redis://${cluster.addressOf('alloc-1', 'redisListen')}`;
        const program = join(HERE, 'java/Operations.java');
        const output = await run(['java', ...QUICK_JVM, '-cp', classPath, program, url, String(firstUid)]);
        expect(output.trim().split('\n')).to.deep.equal([
          'next: 1',
          'advance: 100',
          'range: SeqRange[first=101, last=110]',
          'empty range: INVALID_ARGUMENT',
          'cursor ahead: OUT_OF_RANGE',
          'written: 1',
          'behind a reservation: 1',
          'cancelled: 3',
          'invalid member: INVALID_ARGUMENT',
          'valid member is free: true',
          'all read 1: true',
          'all read 2: true',
        ]);
      });
    }
  });
});
