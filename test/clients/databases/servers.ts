import { randomInt } from 'node:crypto';
import { once } from 'node:events';
import { existsSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { connect } from 'node:net';
import { join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { messageOf } from '../../../src/base/errors.ts';
import { statementsOf } from '../../harness/examples.ts';
import { freePort, freePorts } from '../../harness/ports.ts';
import { GuardedProcess } from '../../harness/processes/guarded-process.ts';
import { type Env, run } from '../../harness/processes/run.ts';
import { until } from '../../harness/until.ts';
import { MAVEN_CLASS_PATH, QUICK_JVM } from '../languages/java.ts';
import { HERE, installOnce, WORK } from '../languages/language.ts';
import { loadDriver, DATABASES_FOLDER } from './recipes.ts';

const START_LIMIT_MS = 240_000;
const FETCH_LIMIT_MS = 600_000;
const CASSANDRA_FOLDER = join(WORK, 'cassandra');
const CASSANDRA_PORT = 9042;
/** Cassandra 5 installs a security manager, which Java 25 refuses, so it runs on Debian's Java 17. */
const CASSANDRA_JAVA = `/usr/lib/jvm/java-17-openjdk-${process.arch.replace('x64', 'amd64')}/bin/java`;
/** Cassandra reaches into these packages of the JDK. */
const OPENED_PACKAGES = [
  ...['io', 'nio', 'net', 'math', 'lang', 'lang.module', 'lang.reflect'].map((name) => `java.base/java.${name}`),
  ...['util', 'util.concurrent', 'util.concurrent.atomic'].map((name) => `java.base/java.${name}`),
  ...['misc', 'ref', 'loader', 'reflect', 'math', 'module'].map((name) => `java.base/jdk.internal.${name}`),
  'java.base/sun.nio.ch',
  'java.rmi/sun.rmi.registry',
  'java.management.rmi/com.sun.jmx.remote.internal.rmi',
  'jdk.management/com.sun.management.internal',
];

/** A database on loopback, which is empty apart from the schema for Cassandra. */
export class DatabaseServers {
  /** The settings that the recipes read. */
  env: Env = {};
  readonly nodes: GuardedProcess[] = [];
  readonly #folder: string;

  constructor(folder: string) {
    this.#folder = folder;
  }

  /** The servers themselves, without the shells that guard them. */
  get pids(): number[] {
    return this.nodes.map(({ pid }) => Number(readFileSync(`/proc/${pid}/task/${pid}/children`, 'utf8')));
  }

  /** Every node has its own loopback address, because drivers expect one port for all. `isTuned` is for benchmarks. */
  async startCassandra({ count, isTuned = false }: { count: number; isTuned?: boolean }): Promise<void> {
    const classPath = readFileSync(join(CASSANDRA_FOLDER, 'class-path'), 'utf8').trim();
    const network = `127.${1 + randomInt(250)}.${randomInt(250)}`;
    const hosts = Array.from({ length: count }, (_, at) => `${network}.${at + 1}`);
    const logging = join(this.#folder, 'logback.xml');
    const appender =
      '<appender name="out" class="ch.qos.logback.core.ConsoleAppender">' +
      '<encoder><pattern>%msg%n</pattern></encoder></appender>';
    writeFileSync(
      logging,
      `<configuration>${appender}<root level="WARN"><appender-ref ref="out"/></root></configuration>`,
    );
    for (const [at, host] of hosts.entries()) {
      const home = join(this.#folder, `cassandra-${at}`);
      mkdirSync(home);
      writeFileSync(join(home, 'cassandra.yaml'), JSON.stringify(cassandraSettings(host, hosts), null, 1));
      const properties = {
        config: pathToFileURL(join(home, 'cassandra.yaml')).href,
        storagedir: home,
        triggers_dir: home,
        ring_delay_ms: 1_000,
        skip_wait_for_gossip_to_settle: 0,
      };
      this.#launch(`cassandra-${at}`, CASSANDRA_JAVA, [
        ...(isTuned ? ['-Xms2g', '-Xmx2g', '-XX:+UseParallelGC'] : ['-Xmx600m', ...QUICK_JVM]),
        `-javaagent:${classPath.split(':').find((jar) => /\/jamm-[^/]*$/.test(jar))}`,
        ...OPENED_PACKAGES.map((name) => `--add-opens=${name}=ALL-UNNAMED`),
        ...Object.entries(properties).map(([name, value]) => `-Dcassandra.${name}=${value}`),
        '-Dcassandra-foreground=yes',
        `-Dlogback.configurationFile=${logging}`,
        `--class-path=${classPath}`,
        'org.apache.cassandra.service.CassandraDaemon',
      ]);
    }
    for (const host of hosts) await this.#until(`${host} listens`, () => listens(host, CASSANDRA_PORT));
    const { Client, policies } = loadDriver('cassandra-driver');
    const { AllowListPolicy, RoundRobinPolicy } = policies.loadBalancing;
    // Each client asks one node, because the nodes learn of each other and of the schema at different times.
    const admins = hosts.map(
      (host) =>
        new Client({
          contactPoints: [host],
          policies: { loadBalancing: new AllowListPolicy(new RoundRobinPolicy(), [`${host}:${CASSANDRA_PORT}`]) },
          socketOptions: { readTimeout: 0 },
        }),
    );
    try {
      for (const admin of admins)
        await this.#until('the nodes know each other', async () => {
          const { rows } = await admin.execute('SELECT tokens FROM system.peers');
          return rows.filter((peer: { tokens: unknown }) => peer.tokens).length === count - 1;
        });
      for (const statement of statementsOf('databases/cassandra.cql'))
        await admins[0].execute(statement.replace(': 3}', `: ${count}}`));
      for (const admin of admins)
        await this.#until('every node has the table', () => admin.execute('SELECT seq FROM chat.changes LIMIT 1'));
    } finally {
      await Promise.all(admins.map((admin) => admin.shutdown()));
    }
    this.env = { CASSANDRA_HOSTS: hosts.join() };
  }

  /** Elections are quick, so that a short pause replaces the primary. */
  async startMongoDb(program: string, { count }: { count: number }): Promise<void> {
    const hosts = (await freePorts(count)).map((port) => `127.0.0.1:${port}`);
    for (const [at, host] of hosts.entries()) {
      const home = join(this.#folder, `mongodb-${at}`);
      mkdirSync(home);
      const address = ['--bind_ip=127.0.0.1', `--port=${host.split(':')[1]}`, '--nounixsocket'];
      this.#launch(`mongodb-${at}`, program, [
        `--dbpath=${home}`,
        ...address,
        '--replSet=test',
        '--wiredTigerCacheSizeGB=1',
        '--quiet',
      ]);
    }
    const client = new (loadDriver('mongodb').MongoClient)(`mongodb://${hosts[0]}/?directConnection=true`);
    try {
      const admin = client.db('admin');
      const members = hosts.map((host, _id) => ({ _id, host }));
      const replSetInitiate = { _id: 'test', members, settings: { electionTimeoutMillis: 3_000 } };
      await this.#until('the replica set exists', () => admin.command({ replSetInitiate }));
      await this.#until('it has a primary', async () => (await admin.command({ hello: 1 })).primary !== undefined);
    } finally {
      await client.close();
    }
    this.env = { MONGODB_URL: `mongodb://${hosts.join()}/chat?replicaSet=test` };
  }

  /** The SDK gets dummy credentials and a local endpoint, so it contacts nothing else. */
  async startDynalite(): Promise<void> {
    const port = await freePort();
    const cli = join(DATABASES_FOLDER, 'node_modules/dynalite/cli.js');
    this.#launch('dynalite', process.execPath, [
      cli,
      '--host',
      '127.0.0.1',
      '--port',
      String(port),
      '--createTableMs',
      '0',
    ]);
    await this.#until('dynalite listens', () => listens('127.0.0.1', port));
    this.env = {
      AWS_ENDPOINT_URL_DYNAMODB: `http://127.0.0.1:${port}`,
      AWS_REGION: 'local',
      AWS_ACCESS_KEY_ID: 'unused',
      AWS_SECRET_ACCESS_KEY: 'unused',
      AWS_EC2_METADATA_DISABLED: 'true',
    };
  }

  async stop(): Promise<void> {
    await Promise.all(this.nodes.map((node) => node.stop()));
  }

  #launch(name: string, program: string, args: readonly string[]): void {
    this.nodes.push(new GuardedProcess({ program, args, logFile: join(this.#folder, `${name}.log`) }));
  }

  async #until(what: string, isSo: () => Promise<unknown>): Promise<void> {
    await until(what, START_LIMIT_MS, async () => (await isSo()) || undefined).catch((cause: unknown) => {
      throw new Error([messageOf(cause), ...this.nodes.map((node) => node.lastWords())].join('\n'), { cause });
    });
  }
}

/** Downloads Cassandra's jars. Throws if its Java, Maven or the registry is absent. */
export async function fetchCassandra(): Promise<void> {
  if (!existsSync(CASSANDRA_JAVA)) throw new Error('openjdk-17-jre-headless is not installed');
  const pom = join(HERE, 'databases/pom.xml');
  await installOnce(CASSANDRA_FOLDER, [pom], async () => {
    const output = `-Dmdep.outputFile=${join(CASSANDRA_FOLDER, 'class-path')}`;
    await run(['mvn', '-B', '-q', '-f', pom, MAVEN_CLASS_PATH, output], { limitMs: FETCH_LIMIT_MS });
  });
}

/** Fixed tokens let all nodes start at once. */
function cassandraSettings(host: string, hosts: readonly string[]): object {
  return {
    cluster_name: 'test',
    listen_address: host,
    rpc_address: host,
    seed_provider: [
      { class_name: 'org.apache.cassandra.locator.SimpleSeedProvider', parameters: [{ seeds: hosts.join() }] },
    ],
    num_tokens: 1,
    initial_token: String((2n ** 64n / BigInt(hosts.length)) * BigInt(hosts.indexOf(host)) - 2n ** 62n - 2n ** 61n),
    auto_bootstrap: false,
    partitioner: 'org.apache.cassandra.dht.Murmur3Partitioner',
    endpoint_snitch: 'SimpleSnitch',
    commitlog_sync: 'periodic',
    commitlog_sync_period: '10000ms',
    paxos_variant: 'v2',
  };
}

async function listens(host: string, port: number): Promise<boolean> {
  const socket = connect(port, host);
  await once(socket, 'connect').finally(() => socket.destroy());
  return true;
}
