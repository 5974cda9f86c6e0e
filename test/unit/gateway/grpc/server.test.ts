import { once } from 'node:events';
import { BinaryWriter, WireType } from '@bufbuild/protobuf/wire';
import type { MethodDefinition } from '@grpc/grpc-js';
import { expect } from 'chai';
import { AllocServer } from '../../../../src/alloc/server.ts';
import { systemClock as clock } from '../../../../src/base/clock.ts';
import { systemRandom as random } from '../../../../src/base/random.ts';
import { fetchTable } from '../../../../src/admin/cluster-search.ts';
import { SeqClient, type SeqClientOptions } from '../../../../src/client/client.ts';
import { MemorySeqServer, type MemorySeqServerOptions } from '../../../../src/client/testing.ts';
import type { Running } from '../../../../src/daemon/process.ts';
import { ChannelPool } from '../../../../src/rpc/client/channel-pool.ts';
import { exchangeMethod } from '../../../../src/rpc/codec/exchange.ts';
import {
  RouteServiceService as Route,
  SeqServiceService as Seq,
  SettleOutcome,
} from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { RespClient } from '../../../harness/interfaces/resp.ts';
import { until } from '../../../harness/until.ts';
import { FakeStore } from '../../../harness/fixtures/fake-store.ts';
import { FaultyProxy } from '../../../harness/network/faulty-proxy.ts';
import { serveStore } from '../../alloc/store-over-wire.ts';
import { errorOf } from '../../rpc/fixture.ts';
import { ask } from '../http/client.ts';
import { startGateway } from '../role.ts';

const LIMIT_MS = 20_000;
const NO_BYTES = Buffer.alloc(0);

describe('the gateway role', function () {
  this.timeout(2 * LIMIT_MS);
  const cleanUps: (() => unknown)[] = [];
  afterEach(() => Promise.all(cleanUps.splice(0).map((cleanUp) => cleanUp())));

  async function memoryOf(clusterId = 'a', options: MemorySeqServerOptions = {}): Promise<MemorySeqServer> {
    const memory = await MemorySeqServer.start(options);
    memory.setTable({ ...memory.table, clusterId: clusterId.repeat(32) });
    cleanUps.push(() => memory.close());
    return memory;
  }

  async function gatewayTo({ address }: { readonly address: string }, settings: object = {}): Promise<Running> {
    const running = await startGateway(address, settings).running;
    // A stop waits a second for load balancers, which the next test need not.
    cleanUps.push(() => void running.stop());
    return running;
  }

  async function forwardedPort({ address }: { readonly address: string }): Promise<FaultyProxy> {
    const proxy = await FaultyProxy.open({ swallowed: 0, target: address });
    cleanUps.push(() => proxy.close());
    return proxy;
  }

  function clientOf(
    nodes: readonly { readonly address: string }[],
    options: Partial<SeqClientOptions> = {},
  ): SeqClient {
    const client = SeqClient.lazy({
      endpoints: nodes.map(({ address }) => address),
      timeoutMs: LIMIT_MS,
      onWarning: () => undefined,
      ...options,
    });
    cleanUps.push(() => client.close());
    return client;
  }

  /** Calls a method as a generated stub does, without a routing table. */
  function stubOf({ address }: { readonly address: string }, cluster?: string) {
    const pool = new ChannelPool({ clock });
    pool.setCluster(cluster);
    cleanUps.push(() => pool.close());
    return <Request, Response>(
      method: MethodDefinition<Request, Response>,
      fields: Partial<Request>,
      timeoutMs = LIMIT_MS,
    ): Promise<Response> =>
      pool.to(address).call(method, { ...method.requestDeserialize(NO_BYTES), ...fields }, { timeoutMs });
  }

  it('serves write, writeMany and watch through a forwarded port, whatever it advertises', async () => {
    const port = await forwardedPort(await gatewayTo(await memoryOf(), { advertise: '127.0.0.1:1' }));
    const client = clientOf([port]);
    const [ada, seven] = [client.key('ada'), client.uid(7)];
    const watch = client.watch([{ counter: ada, after: 0n }]);
    expect(await ada.write(() => undefined)).to.equal(1n);
    expect((await watch.next()).value).to.include({ after: 0n, upTo: 1n });
    expect(await client.writeMany([seven, ada], () => undefined)).to.deep.equal([1n, 2n]);
    expect((await watch.next()).value).to.include({ after: 1n, upTo: 2n });
    expect(client.status().allocs.map(({ address }) => address)).to.deep.equal([port.address]);
  });

  it('ends a stream whose open frames exceed the share of its caller, with an indefinite error', async () => {
    const owner = await memoryOf();
    const pool = new ChannelPool({ clock });
    cleanUps.push(() => pool.close());
    const channel = pool.to((await gatewayTo(owner)).address);
    await owner.close();
    // The share holds about 680 such frames, and one stream may have 256 open.
    const frame = { ...Seq.exchange.requestDeserialize(NO_BYTES), uids: [1n], timeoutMs: 10_000 };
    const unknownField = new BinaryWriter().tag(999, WireType.LengthDelimited).bytes(Buffer.alloc(60_000)).finish();
    const failures = Array.from({ length: 4 }, () => {
      const stream = channel.duplexStream(exchangeMethod);
      for (let id = 1; id <= 200; id++)
        stream.write(Buffer.concat([Seq.exchange.requestSerialize({ ...frame, id }), unknownField]));
      return once(stream.resume(), 'error');
    });
    const [failure] = await Promise.race(failures);
    expect(channel.errorOf(failure)).to.include({ code: 'RESOURCE_EXHAUSTED', definite: false, retryAfterMs: 100 });
  });

  it('reports showUpTo beyond an open reservation to a follower with early: true', async () => {
    const counter = clientOf([await gatewayTo(await memoryOf())]).key('ada');
    await counter.reserve();
    const ranges = counter.follow(0n, { early: true });
    await counter.write(() => undefined);
    expect((await ranges.next()).value).to.deep.equal({ after: 0n, upTo: 0n, showUpTo: 2n });
  });

  it('keeps a write and a watch going when the balancer moves them to another gateway', async () => {
    const memory = await memoryOf();
    const [one, other] = [await gatewayTo(memory), await gatewayTo(memory)];
    const balancer = await forwardedPort(one);
    const counter = clientOf([balancer]).key('ada');
    const ranges = counter.follow(0n);
    await counter.write(() => undefined);
    expect((await ranges.next()).value).to.include({ upTo: 1n });
    const failOver = (): void => {
      balancer.target = other.address;
      balancer.cut();
    };
    expect(await counter.write(failOver)).to.equal(2n);
    // A settle that was lost with the connection would keep readers waiting.
    expect((await ranges.next()).value).to.deep.equal({ after: 1n, upTo: 2n });
  });

  it('lets a client with several gateways as endpoints move to another', async () => {
    const memory = await memoryOf();
    const ports = [await forwardedPort(await gatewayTo(memory)), await forwardedPort(await gatewayTo(memory))];
    const client = clientOf(ports);
    expect(await client.next(1)).to.equal(1n);
    await ports.find(({ address }) => address === client.owner(1)?.address)!.close();
    expect(await client.next(1)).to.equal(2n);
  });

  it('serves all sets and their keys through one address', async () => {
    const sets = [
      await memoryOf('a', { lastUid: 999n }),
      await memoryOf('b', { firstUid: 2n ** 60n, lastUid: 2n ** 60n + 999n }),
    ];
    const entries = sets.map(({ table, address }, at) => ({
      name: `s${at}`,
      ...table.geometry,
      seeds: [address],
      clusterId: table.clusterId!,
    }));
    for (const set of sets) set.setSets({ version: 1, home: 's1', sets: entries });
    const gateway = await gatewayTo(sets[0]!, { advertise: '127.0.0.1:1' });
    const client = clientOf([await forwardedPort(gateway)]);
    const far = 2n ** 60n + 5n;
    expect(await client.nextMany([5n, far, far])).to.have.members([1n, 1n, 2n]);
    expect(await client.key('ada').write(() => undefined)).to.equal(1n);
    expect(await stubOf(gateway)(Seq.next, { uid: far })).to.include({ first: 3n, routing: undefined });
    expect([sets[0]!.lastSeqOf(5n), sets[1]!.lastSeqOf(far), sets[1]!.lastSeqOfKey('ada')]).to.deep.equal([1n, 3n, 1n]);
    expect(await errorOf(client.next(5_000n))).to.include({ code: 'INVALID_ARGUMENT' });
  });

  it('forwards the strict flag in frames and in unary calls', async () => {
    const store = new FakeStore();
    store.leaseMs = 600_000;
    store.assign('a', 0, 1, 2, 3);
    const storeServer = await serveStore({ store, clock });
    const options = {
      id: 'a',
      listen: '127.0.0.1:0',
      zone: '',
      stores: [storeServer.address],
      renewEveryMs: 1_000,
      clock,
      random,
    };
    const alloc = await AllocServer.start({
      ...options,
      observe: () => undefined,
      onFatal: (error) => expect.fail(String(error)),
    });
    cleanUps.push(() => [alloc.cut(), storeServer.cut()]);
    store.addresses.set('a', alloc.address);
    store.version += 1;
    alloc.node.adopt(store.assignment());
    const gateway = await gatewayTo(alloc);
    await clientOf([gateway]).next(1);
    await clientOf([gateway]).next(1_001, { strict: true });
    await stubOf(gateway)(Seq.next, { uid: 2_001n, strict: true });
    expect([...new Set(store.confirms.flat().map(({ section }) => section))]).to.deep.equal([1, 2]);
  });

  it('marks a strict GetRoute response as unconfirmed when the cluster is unreachable', async () => {
    const memory = await memoryOf();
    const call = stubOf(await gatewayTo(memory));
    const strictly = () => call(Route.getRoute, { setsVersion: 0n, strict: true });
    expect((await strictly()).unconfirmed).to.equal(undefined);
    await memory.close();
    expect((await strictly()).unconfirmed).to.equal(true);
  });

  it('fails next and reserve without allocating when the floor is above the counter', async () => {
    const memory = await memoryOf();
    const gateway = await gatewayTo(memory);
    const [client, call] = [clientOf([gateway]), stubOf(gateway)];
    await Promise.all([client.current(1), call(Seq.current, { uid: 1n })]);
    const errors = await Promise.all([
      errorOf(client.next(1, { floor: 9n, timeoutMs: 150 })),
      errorOf(call(Seq.next, { uid: 1n, floor: 9n }, 150)),
      errorOf(call(Seq.reserve, { counter: { $case: 'uid', value: 1n }, id: 'a', floor: 9n }, 150)),
    ]);
    for (const { code } of errors) expect(code).to.be.oneOf(['UNAVAILABLE', 'TIMEOUT']);
    expect(memory.lastSeqOf(1n)).to.equal(0n);
  });

  it('returns the settled number when the Settle request has no seq', async () => {
    const call = stubOf(await gatewayTo(await memoryOf()));
    const claim = { counter: { $case: 'key', value: 'ada' }, id: 'a' } as const;
    await call(Seq.reserve, claim);
    expect(await call(Seq.settle, claim)).to.include({
      outcome: SettleOutcome.SETTLE_OUTCOME_IN_TIME,
      seq: 1n,
      epoch: 1n,
    });
  });

  it('waits for the cluster that its config names, and reports itself ready only then', async () => {
    const port = await forwardedPort(await memoryOf('b'));
    const { running, lines } = startGateway(port.address, { cluster: 'a'.repeat(32), adminListen: '127.0.0.1:0' });
    cleanUps.push(async () => (await running).stop());
    const line = (event: string) => until(event, LIMIT_MS, () => lines.find((each) => each['event'] === event));
    expect(String((await line('clusterUnreachable'))['error'])).to.include(`belongs to cluster ${'b'.repeat(32)}`);
    const admin = String((await line('adminListening'))['address']);
    const grpc = { address: String((await line('gatewayListening'))['address']) };
    const isReady = async (): Promise<boolean> => (await fetch(`http://${admin}/readyz`)).ok;
    expect(await isReady()).to.equal(false);
    expect(await errorOf(stubOf(grpc)(Seq.next, { uid: 1n }))).to.include({ code: 'UNAVAILABLE', definite: true });
    port.target = (await memoryOf('a')).address;
    port.cut();
    await running;
    expect(await isReady()).to.equal(true);
    expect(await (await fetch(`http://${admin}/metrics`)).text()).to.include('\nseqsvr_gateway_cluster_reachable 1\n');
  });

  it('rejects a client that expects a different cluster id', async () => {
    const memory = await memoryOf('a');
    const [balancer, foreign] = [await forwardedPort(await gatewayTo(memory)), await memoryOf('b')];
    const client = clientOf([balancer]);
    await client.next(1);
    balancer.target = (await gatewayTo(foreign)).address;
    balancer.cut();
    expect((await errorOf(client.next(1))).message).to.include('not the cluster that this client began with');
    // A call that has not fetched a table first is stopped only by the gateway.
    expect(await errorOf(stubOf(balancer, 'a'.repeat(32))(Seq.next, { uid: 1n }))).to.include({
      misdirected: 'cluster',
    });
    expect(foreign.lastSeqOf(1n)).to.equal(0n);
  });

  it('charges one quota for all protocols', async () => {
    const { running, lines } = startGateway((await memoryOf()).address, {
      httpListen: '127.0.0.1:0',
      limits: { numbersPerSecond: 1 },
    });
    const gateway = await running;
    cleanUps.push(() => void gateway.stop());
    await clientOf([gateway]).nextRange(1, 1_000);
    expect(await errorOf(stubOf(gateway)(Seq.next, { uid: 1n }))).to.include({ code: 'RESOURCE_EXHAUSTED' });
    const http = String(lines.find(({ protocol }) => protocol === 'http')?.['address']);
    expect((await ask(http, { method: 'POST', path: '/v1/uids/1:next' })).status).to.equal(429);
  });

  it('gives the same code and retry time in all protocols while it starts', async () => {
    const port = await forwardedPort({ address: '127.0.0.1:1' });
    const { running, lines } = startGateway(port.address, { httpListen: '127.0.0.1:0', redisListen: '127.0.0.1:0' });
    const addressOf = async (protocol: string) =>
      String((await until(protocol, LIMIT_MS, () => lines.find((line) => line['protocol'] === protocol)))['address']);
    const redis = new RespClient(await addressOf('redis'));
    const wanted = { code: 'UNAVAILABLE', message: 'this node is starting', retryAfterMs: 200 };
    expect(await errorOf(stubOf({ address: await addressOf('grpc') })(Seq.next, { uid: 1n }))).to.include(wanted);
    expect((await ask(await addressOf('http'), { path: '/v1/uids/1' })).json.error).to.include(wanted);
    expect(await redis.say('INCR a')).to.equal('-LOADING UNAVAILABLE: this node is starting (retry in 200 ms)');
    redis.socket.destroy();
    port.target = (await memoryOf()).address;
    await (await running).stop();
  });

  it('fails the HTTP and Redis health checks when the cluster is unreachable', async () => {
    const memory = await memoryOf();
    const ports = { httpListen: '127.0.0.1:0', redisListen: '127.0.0.1:0' };
    const { running, lines } = startGateway(memory.address, ports);
    const gateway = await running;
    cleanUps.push(() => void gateway.stop());
    const addressOf = (protocol: string) => String(lines.find((line) => line['protocol'] === protocol)?.['address']);
    const redis = new RespClient(addressOf('redis'));
    cleanUps.push(() => redis.socket.destroy());
    const checks = async () => [
      (await ask(addressOf('http'), { path: '/readyz' })).status,
      (await redis.send('PING\r\n')) === 'PONG',
    ];
    expect(await checks()).to.deep.equal([200, true]);
    await memory.close();
    await until('it is cut off', LIMIT_MS, () => lines.find(({ event }) => event === 'clusterUnreachable'));
    expect(await checks()).to.deep.equal([503, false]);
  });

  it('answers its long polls when it stops', async () => {
    const memory = await memoryOf();
    const gateway = await startGateway(memory.address).running;
    const call = stubOf(gateway);
    await call(Seq.current, { uid: 1n });
    const poll = call(Seq.stable, { counter: { $case: 'uid', value: 1n }, waitMs: 60_000 }, 120_000);
    // The calls of a connection begin in order.
    await call(Seq.current, { uid: 1n });
    await gateway.stop();
    expect(await poll).to.include({ stable: 0n, latest: 0n });
  });

  it('makes fetchTable fail with an error that identifies the address as a gateway', async () => {
    const { address } = await gatewayTo(await memoryOf());
    const pool = new ChannelPool({ clock });
    cleanUps.push(() => pool.close());
    expect((await errorOf(fetchTable([address], { pool, clock, timeoutMs: LIMIT_MS }))).message).to.include(
      `${address} is a gateway`,
    );
  });
});
