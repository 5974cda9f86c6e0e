import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { SeqClient } from '../../src/client/client.ts';
import { checkHistory, showViolations } from '../../src/verify/check-history.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import type { TestCluster } from '../harness/cluster/cluster.ts';
import { History } from '../harness/history/history.ts';
import { encode, RespClient, type Value } from '../harness/interfaces/resp.ts';
import { freePorts, portOf } from '../harness/ports.ts';
import { until } from '../harness/until.ts';
import { startBalancer } from '../harness/cluster/balancers.ts';
import { keysOf, startPlainCluster, TlsCluster } from '../harness/cluster/fronted-clusters.ts';
import { Driver, LibraryError } from './driver.ts';
import { Example } from './example.ts';
import { Caller, checkOrder, senderOf, type Worker, workThrough } from './faults.ts';
import { callWithGeneratedStub, whyNoGrpcTools } from './grpc-stub.ts';
import { holdFirstReservation } from './hold-reservation.ts';
import { LANGUAGES, trustIn } from './languages.ts';
import type { Language } from './languages/language.ts';
import type { Command, Env } from '../harness/processes/run.ts';
import { skip } from '../harness/skip.ts';
import { violation } from '../harness/violation.ts';
import type { Program } from '../harness/processes/program.ts';

const SETUP_LIMIT_MS = 900_000;
const CASE_LIMIT_MS = 180_000;
/** A command is held for 4.5 s. Only a machine too slow to finish a takeover by then may show an error. */
const HELD_MS = 4_000;
const ANSWER_LIMIT_MS = 30_000;
/** A counter that was advanced to this can be told from a new one. */
const SEED = 5_000n;

const LIBRARIES = LANGUAGES.flatMap((language) =>
  Object.entries(language.drivers).map(([name, command]) => ({ name, language, command })),
);
const EXAMPLES = LANGUAGES.flatMap((language) =>
  language.example === undefined ? [] : [{ name: `the ${language.name} example`, language, command: language.example }],
);

describe('real clients', function () {
  this.timeout(CASE_LIMIT_MS).slow(10_000);
  const absent = new Set<Language>();
  const buildErrors = new Map<Language, unknown>();
  const drivers = new Map<string, Driver>();
  const programs: Program[] = [];
  const stops: (() => Promise<void>)[] = [];
  let cluster: TestCluster;
  let secure: TlsCluster;
  let client: SeqClient;
  let env: Env;
  let keyCount = 0;

  const newKey = (): string => `key/${(keyCount += 1)}`;
  const urlOf = (node: string): string => `redis://${cluster.addressOf(node, 'redisListen')}`;
  const isBuilt = ({ language }: { readonly language: Language }): boolean =>
    !absent.has(language) && !buildErrors.has(language);
  const startExample = (command: Command, url: string, inbox = newKey()): Example => {
    const example = new Example(command, { url, inbox, env: url.startsWith('rediss:') ? env : {} });
    programs.push(example);
    return example;
  };

  /** A case that needs the programs of a language. Their build errors are reported once, by the case on the build. */
  function itIn(language: Language, title: string, body: () => Promise<void> | void): void {
    it(title, async function () {
      if (!isBuilt({ language })) skip(this, `${language.name} was not built`);
      await body();
    });
  }

  async function prepare(language: Language): Promise<void> {
    try {
      await language.fetch();
    } catch (error) {
      absent.add(language);
      console.log(
        `    ${language.name} is skipped, because its libraries could not be fetched: ` +
          messageOf(error).trim().slice(0, 500),
      );
      return;
    }
    await language.build?.().catch((error: unknown) => buildErrors.set(language, error));
  }

  before(async function () {
    this.timeout(SETUP_LIMIT_MS);
    // The compilers finish first, so that they cannot starve the leases of a running cluster.
    [secure] = await Promise.all([TlsCluster.prepare(), ...LANGUAGES.map(prepare)]);
    stops.push(() => secure.cluster.dispose());
    env = await trustIn(secure.caFile, {
      hasJava: EXAMPLES.some((one) => one.language.name === 'Java' && isBuilt(one)),
    });
    [cluster] = await Promise.all([startPlainCluster(), secure.start()]);
    stops.push(() => cluster.dispose());
    client = await SeqClient.connect({ endpoints: cluster.endpoints, timeoutMs: ANSWER_LIMIT_MS });
    stops.push(() => client.close());
    for (const { name, command } of LIBRARIES.filter(isBuilt)) drivers.set(name, new Driver(command, env));
    programs.push(...drivers.values());
  });

  after(async () => {
    await Promise.all(programs.map((program) => program.kill()));
    for (const stop of stops.toReversed()) await stop();
  });

  for (const language of LANGUAGES.filter(({ build }) => build !== undefined)) {
    it(`the ${language.name} sources build`, function () {
      if (absent.has(language)) skip(this, `the libraries of ${language.name} could not be fetched`);
      const error = buildErrors.get(language);
      if (error !== undefined) throw error;
    });
  }

  for (const { name, language } of LIBRARIES) {
    describe(name, () => {
      const connected = async (url: string, protocol?: 'resp2'): Promise<Driver> => {
        const driver = drivers.get(name)!;
        await driver.connect(url, protocol);
        return driver;
      };

      itIn(language, 'shares a counter with the Node client via INCR and INCRBY', async () =>
        checkNumbers(await connected(urlOf('gateway-1'))),
      );
      itIn(language, 'gets the replies of a pipeline and of MULTI in order', async () =>
        checkBatches(await connected(urlOf('alloc-1')), 2_000),
      );
      itIn(language, 'reserves, settles and reads the stable number', async () =>
        checkWriting(await connected(urlOf('gateway-1'))),
      );

      for (const protocol of [undefined, 'resp2'] as const) {
        itIn(language, `subscribes to a counter${protocol === undefined ? '' : ' in RESP2'}`, async () => {
          const [driver, key] = [await connected(urlOf('gateway-1'), protocol), `ключ/${newKey()}`];
          await driver.subscribe(`stable:key:${key}`);
          expect(await driver.message()).to.deep.equal([`stable:key:${key}`, '0']);
          const seq = await client.key(key).write(() => undefined);
          expect(await driver.message()).to.deep.equal([`stable:key:${key}`, String(seq)]);
          await driver.unsubscribe();
        });
      }

      itIn(language, 'gets an error for GET that names SEQ.CURRENT, and keeps its connection', async () => {
        const driver = await connected(urlOf('gateway-1'));
        expect(await errorOf(driver.get(newKey()))).to.match(/GET is not supported.*SEQ\.CURRENT/);
        await checkNumbers(driver);
      });

      itIn(language, 'connects over TLS with a token, and not with a wrong one', async () => {
        expect(await errorOf(connected(secure.urlOf('gateway-1', 'wrong')))).to.match(/WRONGPASS|UNAUTHENTICATED/);
        await checkBatches(await connected(secure.urlOf('gateway-1')), 100);
      });

      itIn(language, 'runs INCR, pipelines and reserves in RESP2 on an AllocSvr, with TLS too (long)', async () => {
        await checkNumbers(await connected(urlOf('alloc-2'), 'resp2'));
        const driver = await connected(secure.urlOf('alloc-1'), 'resp2');
        await checkBatches(driver, 100);
        await checkWriting(driver);
      });

      itIn(language, 'gets every reply of a pipeline of 60,000 (long)', async () =>
        checkBatches(await connected(urlOf('gateway-1')), 60_000),
      );
    });
  }

  for (const { name, language, command } of EXAMPLES) {
    describe(name, () => {
      itIn(language, 'delivers its messages in order, past one that was rolled back', () =>
        checkExample(startExample(command, urlOf('gateway-1'))),
      );
      itIn(language, 'delivers its messages in order over TLS with a token', () =>
        checkExample(startExample(command, secure.urlOf('gateway-1'))),
      );
      const { documentedExample } = language;
      if (documentedExample !== undefined)
        itIn(language, 'delivers its messages in order when started by its build file (long)', async () =>
          checkExample(startExample(await documentedExample(), urlOf('gateway-1'))),
        );

      itIn(language, 'stores a record again if readers have passed its number (long)', async () => {
        const inbox = newKey();
        const [port = 0] = await freePorts(1);
        const passed = client.key(inbox).stable({ after: 0n, waitMs: CASE_LIMIT_MS });
        stops.push(await holdFirstReservation({ port, targetPort: portOf(urlOf('gateway-1')), until: passed }));
        const example = startExample(command, `redis://127.0.0.1:${port}`, inbox);
        example.write('late');
        const lateSeq = await passed;
        // The example's own follower may or may not have seen the record under its first number.
        let seq = await example.receive('late');
        if (seq === lateSeq) seq = await example.receive('late');
        expect(seq > lateSeq, violation(`${seq} came after ${lateSeq}`)).to.equal(true);
        await example.finish();
      });
    });
  }

  it("a stub made with Debian's python3-grpc-tools needs no routing at a gateway", async function () {
    const why = await whyNoGrpcTools();
    if (why !== undefined) skip(this, why);
    const keys = await Promise.all(cluster.allocNames.map(async (alloc) => (await keysOf(cluster, alloc))(newKey())));
    await Promise.all(keys.map((key) => client.key(key).advance(SEED)));
    const numbers = await callWithGeneratedStub({
      folder: cluster.path('stub'),
      address: cluster.addressOf('gateway-1'),
      keys,
    });
    expect(
      numbers.map((seq) => seq > SEED),
      violation(`${numbers.join(', ')} came after ${SEED}`),
    ).to.deep.equal([true, true]);
  });

  it('one connection subscribes to 50,000 counters and is notified of each sampled write (long)', async () => {
    const keys = Array.from({ length: 50_000 }, (_, at) => `followed/${at}`);
    const follower = new RespClient(cluster.addressOf('gateway-2', 'redisListen'));
    const states = new Map<Value | undefined, Value | undefined>();
    const untilHeard = (what: string, isHeard: () => boolean) =>
      until(what, CASE_LIMIT_MS / 2, () => {
        for (const [kind, channel, text] of follower.unasked.splice(0) as Value[][])
          if (kind === 'message') states.set(channel, text);
        return isHeard() || undefined;
      });
    try {
      follower.socket.write(encode('SUBSCRIBE', ...keys.map((key) => `stable:key:${key}`)));
      await untilHeard('every state is known', () => states.size === keys.length);
      expect([...states.values()].filter((text) => !/^\d+$/.test(text as string))).to.deep.equal([]);
      for (const key of keys.filter((_, at) => at % 5_000 === 0)) {
        const seq = await client.key(key).write(() => undefined);
        await untilHeard(`${key} is at ${seq}`, () => states.get(`stable:key:${key}`) === String(seq));
      }
    } finally {
      follower.socket.destroy();
    }
  });

  describe('behind HAProxy', () => {
    const history = new History();
    const callers = new Map<string, Caller>();
    const workers = new Map<string, Worker>();

    before(async function () {
      const haproxy = findProgram('haproxy') ?? skip(this, 'haproxy is not installed');
      const balancer = await startBalancer(haproxy, cluster);
      stops.push(() => balancer.stop());
      const [doomedKey, sparedKey] = await Promise.all([keysOf(cluster, 'alloc-1'), keysOf(cluster, 'alloc-2')]);
      const keys = [doomedKey(newKey()), sparedKey(newKey()), doomedKey(newKey())];
      for (const [name, driver] of drivers) {
        await driver.connect(balancer.url);
        const caller = new Caller({ name, driver, keys, history });
        callers.set(name, caller);
        workers.set(name, caller);
      }
      for (const { name, command } of EXAMPLES.filter(isBuilt))
        workers.set(name, senderOf(startExample(command, balancer.url, doomedKey(newKey()))));
    });

    for (const { victim, role, isHidden } of [
      { victim: 'alloc-1', role: 'an owner', isHidden: true },
      { victim: 'gateway-1', role: 'one of two gateways', isHidden: false },
    ]) {
      describe(`through kill -9 of ${role}`, () => {
        let failures: ReadonlyMap<Worker, unknown>;
        before(async () => {
          failures = await workThrough([...workers.values()], () => cluster.kill(victim));
        });

        for (const { name, language } of [...LIBRARIES, ...EXAMPLES]) {
          itIn(language, `${name} ${isHidden ? 'waits without an error' : 'carries on'}`, () => {
            const failure = failures.get(workers.get(name)!);
            if (failure !== undefined) throw failure;
            const errors = callers.get(name)?.errors.splice(0) ?? [];
            if (isHidden) expect(errors.filter(({ afterMs }) => afterMs < HELD_MS)).to.deep.equal([]);
            if (errors.length > 0)
              console.log(`        ${name} reported ${errors.length} errors; the first: ${errors[0]?.message}`);
          });
        }

        it('no number repeats or goes back, across all libraries', () => {
          const { violations, answeredCount } = checkHistory(history.all);
          expect(violations, violation(showViolations(violations))).to.have.length(0);
          expect(answeredCount).to.be.at.least(callers.size);
        });
      });
    }
  });

  async function checkNumbers(driver: Driver): Promise<void> {
    const key = `ключ/${newKey()}`;
    await client.key(key).advance(SEED);
    const [one, range, after] = [await driver.incr(key), await driver.incr(key, 100), await client.key(key).next()];
    expect(
      one > SEED && range >= one + 100n && after > range,
      violation(`out of order: ${one}, ${range}, ${after}`),
    ).to.equal(true);
  }

  async function checkBatches(driver: Driver, count: number): Promise<void> {
    const names = Array.from({ length: 10 }, newKey);
    const keys = Array.from({ length: count + 20 }, (_, at) => names[at % names.length]!);
    checkOrder(keys, [
      ...(await driver.incrAll('pipeline', keys.slice(0, count))),
      ...(await driver.incrAll('multi', keys.slice(count))),
    ]);
  }

  async function checkWriting(driver: Driver): Promise<void> {
    const keys = [newKey(), newKey()];
    const beganMs = performance.now();
    const [ticket = '', ...numbers] = await driver.call('SEQ.RESERVE', 'KEY', ...keys);
    expect(numbers).to.have.length(keys.length);
    // Only a very slow machine makes a key late.
    expect(keys).to.include.members(await driver.call('SEQ.SETTLE', ticket, Math.ceil(performance.now() - beganMs)));
    for (const [at, key] of keys.entries()) {
      const seq = BigInt(numbers[at]!);
      const [name, upTo = ''] = await until(`${key} is stable`, ANSWER_LIMIT_MS, async () => {
        const row = await driver.call('SEQ.STABLE', 'BLOCK', 1_000, 'KEY', key, seq - 1n);
        return row.length === 0 ? undefined : row;
      });
      expect([name, BigInt(upTo) >= seq]).to.deep.equal([key, true]);
    }
  }
});

async function checkExample(example: Example): Promise<void> {
  for (const line of ['hello', '', 'a second message']) example.write(line);
  await example.receive('hello');
  await example.receive('a second message');
  await example.finish();
  expect(example.errorText).to.include('rolled back');
}

async function errorOf(request: Promise<unknown>): Promise<string> {
  const outcome = await request.catch((error: unknown) => error);
  expect(outcome).to.be.instanceOf(LibraryError);
  return messageOf(outcome);
}
