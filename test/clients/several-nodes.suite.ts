import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { TlsCluster } from '../harness/cluster/fronted-clusters.ts';
import { freePorts } from '../harness/ports.ts';
import type { Command, Env } from '../harness/processes/run.ts';
import { skip } from '../harness/skip.ts';
import { scaled } from '../harness/slowdown.ts';
import { until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { NODE_FAULTS, strikeNode, type Worker, workThrough } from './faults.ts';
import { LANGUAGES, trustIn } from './languages.ts';
import { Library, type LibraryCall } from './library.ts';
import { Tap } from './tap.ts';

const SETUP_LIMIT_MS = 900_000;
/** Outlasts a process's start, and an outage with the write timeout after it. */
const PATIENT_MS = 45_000;
/** The limits that clients/README.md states. */
const RESUME_MAX_MS = scaled(7_000, { timerMs: 6_000 });
const FOLLOW_MAX_MS = scaled(10_000, { timerMs: 9_000 });
const STAY_MAX_MS = 20_000;

describe('the libraries for Go, Python and Java, with a list of nodes', function () {
  this.timeout(180_000).slow(60_000);
  const commands = new Map<string, Command>();
  const absences: string[] = [];
  const stops: (() => unknown)[] = [];
  let deadAddress: string;

  function startLibrary(command: Command, url: string, env: Env): Library {
    const library = new Library(command, url, env);
    stops.push(() => library.kill());
    return library;
  }

  /** Starts each library with taps of its own in front of the nodes, after an address that refuses connections. */
  async function startUsers(nodes: ReadonlyMap<string, string>, url: string, env: Env = {}): Promise<User[]> {
    const users = [];
    for (const [name, command] of commands) {
      const taps = new Map<string, Tap>();
      for (const [node, address] of nodes) taps.set(node, await Tap.open(address));
      for (const tap of taps.values()) stops.push(() => tap.close());
      const list = [deadAddress, ...[...taps.values()].map(({ address }) => address)].join();
      users.push(new User(name, startLibrary(command, url, { ...env, SEQSVR_NODES: list }), taps));
    }
    await Promise.all(users.map((user) => user.step()));
    return users;
  }

  async function stopAll(): Promise<void> {
    for (const stop of stops.splice(0).reverse()) await stop();
  }

  before(async function () {
    this.timeout(SETUP_LIMIT_MS);
    for (const { name, fetch, build, library, asyncLibrary } of LANGUAGES) {
      if (library === undefined) continue;
      const why = await fetch().then(() => undefined, messageOf);
      if (why !== undefined) {
        absences.push(`the libraries of ${name} could not be fetched: ${why}`);
        continue;
      }
      await build?.();
      commands.set(name, library);
      if (asyncLibrary !== undefined) commands.set(`${name}-async`, asyncLibrary);
    }
    if (commands.size === 0) skip(this, 'no language could be fetched');
    deadAddress = `127.0.0.1:${(await freePorts(1))[0]}`;
  });

  it('runs with all four clients', function () {
    if (absences.length > 0) skip(this, absences.join('; '));
    expect(commands.size).to.equal(4);
  });

  describe('on three machines', () => {
    let cluster: TestCluster;
    let users: User[];

    async function seqctl(...args: string[]): Promise<void> {
      const { code, stderr } = await cluster.run(...args, '--endpoints', cluster.storeEndpoints);
      expect(code, stderr).to.equal(0);
    }

    /** Checks that all calls and subscriptions reach the active node in time. Subscriptions get `stayMs` longer. */
    async function followActive(stayMs = 0): Promise<void> {
      const active = await cluster.active();
      const timesMs = await Promise.all(users.map((user) => user.untilOn(active, stayMs)));
      report('on the active node after', users, timesMs);
    }

    before(async () => {
      cluster = await TestCluster.start({ small: true });
      stops.push(() => cluster.dispose());
      const foreign = await TestCluster.start({ small: true, stores: 1 });
      stops.push(() => foreign.dispose());
      const nodes = new Map([
        ['foreign', foreign.addressOf('alloc-1', 'redisListen')],
        ...redisPortsOf(cluster, cluster.allocNames),
      ]);
      users = await startUsers(nodes, `redis://${deadAddress}`);
    });

    after(stopAll);

    it('sends calls and subscriptions to the active node', () => serveThrough(users, followActive));

    it('follows a move to another node while the former active node keeps running', async () => {
      const active = await cluster.active();
      await serveThrough(users, async () => {
        await seqctl('alloc', 'drain', active);
        await until('another node is active', PATIENT_MS, async () => (await cluster.active()) !== active || undefined);
        await followActive(STAY_MAX_MS);
        await seqctl('alloc', 'resume', active);
      });
    });

    for (const fault of NODE_FAULTS) {
      it(`resumes within 7 s without a failed call after a ${fault} of the active node`, () =>
        serveThrough(users, async () => {
          const node = await cluster.active();
          // The failover takes longest if the Raft leader is lost too.
          const store = cluster.machineOf(node);
          if ((await cluster.leader()) !== store) await seqctl('leader', 'transfer', store);
          const heal = await strikeNode(cluster, { fault, node });
          try {
            // A follower may reach a standby before another node becomes active, and then stays there.
            await followActive(STAY_MAX_MS);
          } finally {
            await heal();
          }
        }));
    }

    it('uses a standby while its packets to the active node are dropped, and then returns', async () => {
      await serveWithout(users, await cluster.active());
      await serveThrough(users, () => followActive(STAY_MAX_MS));
    });

    it('fails no call during a switch to the policy balanced', () =>
      serveThrough(users, async () => {
        await seqctl('policy', 'set', '--placement', 'balanced', '--yes');
        for (const node of cluster.allocNames)
          await until(
            `${node} owns sections`,
            PATIENT_MS,
            async () => (await cluster.allocStatus(node)).sectionCount || undefined,
          );
      }));

    it('advances every cursor to the last record after these faults', () =>
      Promise.all(users.map((user) => user.untilStable())));

    it('has sent no call to the listed node of another cluster', () => {
      for (const { name, taps } of users) expect(taps.get('foreign')!.callCount, name).to.equal(0);
    });
  });

  describe('with TLS and a token', () => {
    let secure: TlsCluster;
    let nodes: ReadonlyMap<string, string>;
    let env: Env;
    // No certificate names this host, so each node must be verified against its own address.
    const urlWith = (token: string) => `rediss://:${token}@${deadAddress.replace('127.0.0.1', '127.0.0.2')}`;

    before(async () => {
      secure = await TlsCluster.prepare();
      stops.push(() => secure.cluster.dispose());
      env = await trustIn(secure.caFile, { hasJava: commands.has('Java') });
      await secure.start();
      nodes = redisPortsOf(secure.cluster, ['alloc-1', 'gateway-1']);
    });

    after(stopAll);

    it('resumes within 7 s when the packets to either node are dropped', async () => {
      const users = await startUsers(nodes, urlWith(secure.token), env);
      for (const node of nodes.keys()) await serveWithout(users, node);
    });

    it('reports a wrong token to callers and readers', async () => {
      const list = [deadAddress, ...nodes.values()].join();
      for (const [name, command] of commands) {
        const library = startLibrary(command, urlWith('wrong'), { ...env, SEQSVR_NODES: list });
        for (const call of [library.begin('next', name), library.begin('followEarly', name, 0)])
          expect(await call.take(PATIENT_MS), name).to.match(/^error .*UNAUTHENTICATED/);
      }
    });
  });
});

/** Each step takes a number, writes a record, and waits until an early reader is shown that record. */
class User implements Worker {
  readonly name: string;
  readonly library: Library;
  readonly taps: ReadonlyMap<string, Tap>;
  longestStepMs = 0;
  readonly #reader: LibraryCall;
  #number = 0n;
  #written = 0n;
  #shown = 0n;
  #cursor = 0n;

  constructor(name: string, library: Library, taps: ReadonlyMap<string, Tap>) {
    this.name = name;
    this.library = library;
    this.taps = taps;
    this.#reader = library.begin('followEarly', `inbox/${name}`, 0);
  }

  async step(): Promise<boolean> {
    const beganMs = performance.now();
    const answer = await this.library.begin('next', `orders/${this.name}`).take(PATIENT_MS);
    expect(answer).to.match(/^ok \d+$/);
    const number = BigInt(answer.slice('ok '.length));
    const written = await this.library.commit(`inbox/${this.name}`, PATIENT_MS);
    expect(number > this.#number && written > this.#written, violation('a number did not increase')).to.equal(true);
    [this.#number, this.#written] = [number, written];
    while (this.#shown < written) await this.#read();
    this.longestStepMs = Math.max(this.longestStepMs, performance.now() - beganMs);
    return true;
  }

  /** Returns the milliseconds until a new call and the subscription have reached a node. */
  async untilOn(node: string, stayMs: number): Promise<number> {
    const tap = this.taps.get(node)!;
    const [beganMs, callCount] = [performance.now(), tap.callCount];
    await Promise.all([
      until(`${this.name} calls ${node}`, FOLLOW_MAX_MS, () => tap.callCount > callCount || undefined),
      until(`${this.name} subscribes at ${node}`, FOLLOW_MAX_MS + stayMs, () => tap.hasSubscriber || undefined),
    ]);
    return performance.now() - beganMs;
  }

  async untilStable(): Promise<void> {
    while (this.#cursor < this.#written) await this.#read();
  }

  async #read(): Promise<void> {
    const line = await this.#reader.take(PATIENT_MS);
    expect(line).to.match(/^read /);
    const [after, upTo = 0n, showUpTo = 0n] = line.split(' ').slice(1).map(BigInt);
    expect(after, violation('a range does not begin at the cursor')).to.equal(this.#cursor);
    [this.#cursor, this.#shown] = [upTo, showUpTo];
    this.#reader.reply('ok');
  }
}

/** Keeps the users busy during a fault. No call may fail, and no step may exceed the limit. */
async function serveThrough(users: readonly User[], strike: () => Promise<void>): Promise<void> {
  for (const user of users) user.longestStepMs = 0;
  const failures = await workThrough(users, strike);
  report(
    'longest step',
    users,
    users.map(({ longestStepMs }) => longestStepMs),
  );
  for (const user of users) {
    const context = `${user.name}: ${messageOf(failures.get(user) ?? 'too slow')}\n${user.library.errorText}`;
    expect(failures.has(user), context).to.equal(false);
    expect(user.longestStepMs, context).to.be.below(RESUME_MAX_MS);
  }
}

async function serveWithout(users: readonly User[], node: string): Promise<void> {
  const drop = (isDropping: boolean) => {
    for (const { taps } of users) taps.get(node)!.isDropping = isDropping;
  };
  await serveThrough(users, async () => drop(true)).finally(() => drop(false));
}

function redisPortsOf(cluster: TestCluster, nodes: readonly string[]): Map<string, string> {
  return new Map(nodes.map((node) => [node, cluster.addressOf(node, 'redisListen')]));
}

function report(what: string, users: readonly User[], timesMs: readonly number[]): void {
  const times = users.map(({ name }, at) => `${name} ${(timesMs[at]! / 1_000).toFixed(1)} s`);
  console.log(`        ${what}: ${times.join(', ')}`);
}
