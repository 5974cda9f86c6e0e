import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { stableAfterMsOf } from '../../src/model/stable.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { startBalancerOfAllPorts } from '../harness/cluster/balancers.ts';
import { freePort, portOf } from '../harness/ports.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { GuardedProcess } from '../harness/processes/guarded-process.ts';
import { type PostgresServer, startPostgresServer } from '../harness/processes/postgres.ts';
import type { Env } from '../harness/processes/run.ts';
import { skip } from '../harness/skip.ts';
import { until } from '../harness/until.ts';
import { Database } from './applications/database.ts';
import { pathsOf, Users } from './applications/users.ts';
import { type Heal, NODE_FAULTS, strikeNode, workThrough } from './faults.ts';
import { LANGUAGES } from './languages.ts';
import type { Application } from './languages/language.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const PASS_LIMIT_MS = 1_800_000;
const START_LIMIT_MS = 180_000;
const RECORDS_MIN = 5_000;
const INBOX_COUNT = 12;
const UID_COUNT = 600;
/** Readers wait this long after most faults, so the default would add minutes. */
const WRITE_TIMEOUT_MS = 4_000;
const STALL_MS = 2 * stableAfterMsOf({ writeTimeoutMs: WRITE_TIMEOUT_MS });

interface Subject {
  readonly application: Application;
  readonly server: GuardedProcess;
  readonly database: Database;
  readonly users: Users;
}

interface Phase {
  readonly name: string;
  readonly strike: () => Promise<Heal | undefined>;
}

const CASES = LANGUAGES.flatMap((language) =>
  (language.applications ?? []).map((application) => ({ language, application })),
);

describe('the example applications on PostgreSQL, behind HAProxy and two gateways', function () {
  this.timeout(PASS_LIMIT_MS).slow(PASS_LIMIT_MS);
  const stops: (() => unknown)[] = [];
  const subjects: Subject[] = [];
  const failures = new Map<Application, string>();
  let cluster: TestCluster;
  let postgres: PostgresServer;
  let seqsvrEnv: Env;

  const survivors = (): Subject[] => subjects.filter(({ application }) => !failures.has(application));

  after(async () => {
    const errors: unknown[] = [];
    for (const stop of stops.toReversed())
      await Promise.resolve()
        .then(stop)
        .catch((error: unknown) => errors.push(error));
    expect(errors.map(messageOf)).to.deep.equal([]);
  });

  // Mocha does not tell a hook which cases are selected. Each title names its application, so `--only NAME` selects
  // both of its cases, and the first one enters it for the shared pass.
  const built: Application[] = [];
  for (const { language, application } of CASES) {
    it(`${application.name} builds (long)`, async function () {
      const why = await language.fetch().then(() => undefined, messageOf);
      if (why !== undefined) skip(this, `the libraries of ${language.name} could not be fetched: ${why}`);
      await language.build?.();
      await application.build?.();
      built.push(application);
    });
  }

  describe('through rollbacks, a database stall, and faults of gateways and owners', () => {
    before(async function () {
      if (built.length === 0) skip(this, 'no application was built; select one by its name');
      await startServers({
        haproxy: findProgram('haproxy') ?? skip(this, 'haproxy is not installed'),
        postgres: findProgram('postgres') ?? skip(this, 'PostgreSQL is not installed'),
      });
      for (const [index, application] of built.entries())
        await launch(application, index).catch((error: unknown) => failures.set(application, messageOf(error)));
      const phases = listPhases();
      for (const phase of phases) if (survivors().length > 0) await play(phase, RECORDS_MIN / phases.length);
    });

    for (const { application } of CASES) {
      it(`${application.name} delivers all of 5,000 records to streaming and polling readers (long)`, function () {
        if (!built.includes(application)) skip(this, `${application.name} was not built`);
        if (failures.has(application)) expect.fail(failures.get(application));
        const { counts } = subjects.find((subject) => subject.application === application)!.users;
        const { acknowledged, rolledBack, retried } = counts;
        console.log(`        0 of ${acknowledged} missed; ${rolledBack} rollbacks, ${retried} retries`);
        expect(acknowledged).to.be.at.least(RECORDS_MIN);
        expect(rolledBack).to.be.above(0);
      });
    }
  });

  async function startServers(programs: { haproxy: string; postgres: string }): Promise<void> {
    // PostgreSQL may run under another account, which cannot enter the cluster's folder.
    const folder = temporaryFolder();
    postgres = await startPostgresServer(programs.postgres, folder);
    stops.push(() => postgres.stop());
    cluster = await TestCluster.start({
      stores: 1,
      allocs: 2,
      gateways: 2,
      extraPorts: ['httpListen', 'redisListen', 'adminListen'],
      storeConfig: {
        geometry: { firstUid: 0, lastUid: UID_COUNT - 1, uidsPerSection: 100 },
        writeTimeout: `${WRITE_TIMEOUT_MS}ms`,
      },
    });
    stops.push(() => cluster.dispose());
    const balancer = await startBalancerOfAllPorts(programs.haproxy, cluster);
    stops.push(() => balancer.stop());
    const { redis, grpc } = balancer.addresses;
    seqsvrEnv = { SEQSVR_URL: `redis://127.0.0.1:${portOf(redis)}`, SEQSVR_ENDPOINTS: grpc };
  }

  async function launch(application: Application, index: number): Promise<void> {
    const database = await Database.create(postgres, `application_${index}`);
    stops.push(() => database.close());
    const port = await freePort();
    const env = { ...database.env, ...seqsvrEnv, PORT: String(port) };
    const [program, ...args] = await application.launch(env);
    const logFile = cluster.path(`application-${index}.log`);
    const server = new GuardedProcess({ program, args, env, logFile, signal: 'TERM' });
    stops.push(() => server.stop());
    const url = `http://127.0.0.1:${port}`;
    const ids = Array.from({ length: INBOX_COUNT }, (_, at) => 1 + index + (at * UID_COUNT) / INBOX_COUNT);
    await until(`${application.name} answers`, START_LIMIT_MS, async () => {
      const signal = AbortSignal.timeout(START_LIMIT_MS);
      const response = await fetch(url + pathsOf(application, ids[0]!).poll(''), { signal });
      expect(response.status, await response.text()).to.equal(200);
      return true;
    }).catch((error: unknown) => expect.fail(`${messageOf(error)}\n${server.lastWords()}`));
    await database.addDelays();
    const users = new Users({ url, application, users: ids });
    stops.push(() => users.stop());
    subjects.push({ application, server, database, users });
  }

  function listPhases(): Phase[] {
    const stall = async ({ database, users }: Subject): Promise<void> => {
      if ((await database.stall(STALL_MS)) === 0) users.fail('the stall blocked no write');
    };
    return [
      { name: 'no fault', strike: async () => undefined },
      { name: 'database stall', strike: async () => void (await Promise.all(survivors().map(stall))) },
      // A follower may be on either gateway. The owners alternate, so that each victim has taken over from the last.
      ...NODE_FAULTS.flatMap((fault, at) =>
        [...cluster.gatewayNames, cluster.allocNames[at % 2]!].map((node) => ({
          name: `${fault} of ${node}`,
          strike: () => strikeNode(cluster, { fault, node }),
        })),
      ),
    ];
  }

  /** Checks the readers BEFORE the fault heals, because healing or the next fault could wake a deaf follower. */
  async function play({ name, strike }: Phase, recordCount: number): Promise<void> {
    const [playing, beganMs] = [survivors(), performance.now()];
    const sendHalf = () => Promise.all(playing.map(({ users }) => users.untilAcknowledged(recordCount / 2)));
    let heal: Heal | undefined;
    const errors = await workThrough(
      playing.flatMap(({ users }) => users.senders),
      async () => {
        await sendHalf();
        heal = await strike();
        await sendHalf();
      },
    );
    for (const { application, server, users } of playing) {
      for (const sender of users.senders) if (errors.has(sender)) users.fail(errors.get(sender));
      await users.checkReaders();
      if (users.failure !== undefined) failures.set(application, `${name}: ${users.failure}\n${server.lastWords()}`);
    }
    await heal?.();
    console.log(`        ${name}: ${Math.round((performance.now() - beganMs) / 1_000)} s`);
  }
});
