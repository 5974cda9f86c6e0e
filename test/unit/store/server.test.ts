import { expect } from 'chai';
import { systemClock } from '../../../src/base/clock.ts';
import { type ErrorCode, SeqError } from '../../../src/base/errors.ts';
import { systemRandom } from '../../../src/base/random.ts';
import { arbiterRole } from '../../../src/daemon/arbiter.ts';
import { NEWEST_LEVEL } from '../../../src/model/cluster-level.ts';
import { type Channel, GrpcChannel } from '../../../src/rpc/client/channel.ts';
import { AdminServiceService } from '../../../src/rpc/gen/seqsvr/v1/admin.ts';
import { StoreServiceService as Store } from '../../../src/rpc/gen/seqsvr/v1/store.ts';
import type { StoreEvent } from '../../../src/store/events.ts';
import type { StoreNode } from '../../../src/store/node.ts';
import { StoreServer, type StoreServerOptions } from '../../../src/store/server.ts';
import { CHECKPOINT_EVERY } from '../../../src/store/state/consistency-check.ts';
import { CorruptionError } from '../../../src/store/storage/errors.ts';
import { expectIdle } from '../../harness/idle.ts';
import { CLUSTER_ID, GEOMETRY, INIT, run } from '../../harness/fixtures/store.ts';
import { freePorts } from '../../harness/ports.ts';
import { eventually } from '../../harness/until.ts';
import { TestFolder } from './storage/disk.ts';

const A = run('a1');
const windowQuery = { since: undefined, firstBlock: 0, knownLevel: NEWEST_LEVEL };
const CALL = { timeoutMs: 2_000 };

describe('StoreServer', () => {
  let folder: TestFolder;
  const running: StoreServer[] = [];
  const fatal: unknown[] = [];

  beforeEach(async () => {
    folder = await TestFolder.make();
    fatal.length = 0;
  });

  afterEach(async () => {
    for (const server of running.splice(0)) await server.stop();
    await folder.remove();
  });

  async function start(change: Partial<StoreServerOptions> = {}): Promise<StoreServer> {
    const server = await StoreServer.start({
      name: 's1',
      clusterId: CLUSTER_ID,
      nodeId: 1,
      dataDir: folder.in('data'),
      listen: '127.0.0.1:0',
      peerListen: '127.0.0.1:0',
      members: [{ id: 1, name: 's1', peerAddress: '127.0.0.1:0', address: '127.0.0.1:0' }],
      bootstrap: { geometry: GEOMETRY, lease: INIT.lease, raiseBy: INIT.raiseBy },
      advertise: '127.0.0.1:1',
      peerAdvertise: '127.0.0.1:1',
      keepLogEntries: 1_000,
      jumpRate: 1_000,
      onRemoved: () => fatal.push('removed'),
      heartbeatMs: 20,
      electionMinMs: 60,
      build: { version: 'test', pid: 1 },
      makeArbiter: (node) => {
        node.permitCreation();
        return arbiterRole(node, { clock: systemClock, onFatal: (error) => fatal.push(error) });
      },
      clock: systemClock,
      random: systemRandom,
      observe: () => undefined,
      onFatal: (error) => fatal.push(error),
      ...change,
    });
    running.push(server);
    return server;
  }

  it('assigns all sections to the first AllocSvr, and keeps its state across a restart', async () => {
    const events: StoreEvent[] = [];
    const server = await start({ observe: (event) => void events.push(event) });
    const { maxSeq, hash } = await use(server, async (channel) => {
      await eventually('the call succeeds', () =>
        channel.call(
          Store.register,
          { ...A, address: 'a1:7000', zone: '', clusterId: '', knownLevel: NEWEST_LEVEL },
          CALL,
        ),
      );
      const windows = await eventually('the call succeeds', async () => {
        const { assignment } = await channel.call(
          Store.renew,
          {
            ...A,
            routingVersion: undefined,
            loads: [],
            probeResults: [],
            unusedCount: 0n,
            replyCount: 0n,
            windowQuery,
            knownLevel: NEWEST_LEVEL,
          },
          CALL,
        );
        expect(assignment?.windows.length).to.equal(1);
        return assignment!.windows;
      });
      expect(windows).to.deep.equal([
        {
          firstSection: 0,
          sectionCount: 70,
          epoch: 1n,
          base: 0n,
          maxSeq: 100n,
          leaving: false,
          nextAllocId: '',
          handoff: undefined,
          ceilings: [],
          isQuiet: undefined,
        },
      ]);
      const { outcomes } = await channel.call(
        Store.raise,
        { ...A, raises: [{ section: 7, epoch: 1n, to: 4_000n, ceilings: [] }] },
        CALL,
      );
      return { maxSeq: outcomes[0]?.maxSeq, hash: await hashOf(channel) };
    });
    expect(maxSeq).to.equal(4_000n);
    expect(events.find(({ type }) => type === 'sectionsAssigned')).to.include({
      cause: 'noOwner',
      reason: 'sections without an owner',
    });
    await running.pop()!.stop();

    await use(await start(), async (channel) => {
      expect(await hashOf(channel)).to.equal(hash);
      const { assignment } = await eventually('the call succeeds', () =>
        channel.call(Store.load, { ...A, windowQuery }, CALL),
      );
      expect(assignment?.windows.find(({ firstSection }) => firstSection === 7)?.maxSeq).to.equal(4_000n);
    });
    expect(fatal).to.deep.equal([]);
  });

  it('keeps serving with nothing left in flight after refused reads, proposals and admin calls', async () => {
    const server = await start();
    await use(server, async (channel) => {
      const register = (caller: typeof A) =>
        channel.call(
          Store.register,
          { ...caller, address: 'a1:7000', zone: '', clusterId: '', knownLevel: NEWEST_LEVEL },
          CALL,
        );
      const successor = run('a1', 2);
      await eventually('the call succeeds', () => register(A));
      await register(successor);
      await expectRefusal(channel.call(Store.load, { ...A, windowQuery }, CALL), 'NOT_OWNER', 'superseded');
      await expectRefusal(channel.call(Store.raise, { ...A, raises: [] }, CALL), 'NOT_OWNER', 'superseded');
      await expectRefusal(channel.call(Store.drain, { ...A, windowQuery }, CALL), 'NOT_OWNER', 'superseded');
      await expectRefusal(
        channel.call(AdminServiceService.removeMember, { name: 's1' }, CALL),
        'WOULD_LOSE_QUORUM',
        'only voter',
      );
      await expectIdle(
        () => channel.call(Store.load, { ...successor, windowQuery }, CALL),
        () => channel.call(Store.drain, { ...successor, windowQuery }, CALL),
        server,
      );
    });
    expect(fatal).to.deep.equal([]);
  });

  it('start rejects with INVALID_ARGUMENT if the data directory or a port is in use', async () => {
    const server = await start();
    await expectRefusal(start(), 'INVALID_ARGUMENT', 'is in use by another seqsvr process');
    const elsewhere = { dataDir: folder.in('elsewhere') };
    await expectRefusal(
      start({ ...elsewhere, listen: server.address }),
      'INVALID_ARGUMENT',
      'is in use by another process',
    );
    await expectRefusal(
      start({ ...elsewhere, peerListen: server.address }),
      'INVALID_ARGUMENT',
      'is in use by another process',
    );
    await start(elsewhere);
    await expectIdle(() => use(server, hashOf), server);
  });

  it('stop() also stops the arbiter', async () => {
    const stopped: string[] = [];
    const server = await start({
      makeArbiter: (node) => {
        node.permitCreation();
        const role = arbiterRole(node, { clock: systemClock, onFatal: (error) => fatal.push(error) });
        const arbiter = role.authority;
        const stop = arbiter.stop.bind(arbiter);
        arbiter.stop = () => {
          stopped.push('arbiter');
          stop();
        };
        return role;
      },
    });
    await use(server, (channel) =>
      eventually('the call succeeds', () =>
        channel.call(
          Store.register,
          { ...A, address: 'a1:7000', zone: '', clusterId: '', knownLevel: NEWEST_LEVEL },
          CALL,
        ),
      ),
    );
    await running.pop()!.stop();
    expect(stopped).to.include('arbiter');
  });

  for (const [what, change, why] of [
    ['another cluster id in its log', { clusterId: 'd'.repeat(32) }, 'belongs to cluster'],
    [
      'an election that could outlast the committed lease',
      { electionMinMs: 5_000, heartbeatMs: 100 },
      'a lease must outlast two election rounds',
    ],
  ] as const) {
    it(`does not run with ${what}`, async () => {
      const server = await start();
      await use(server, (channel) =>
        eventually('the call succeeds', () =>
          channel.call(
            Store.register,
            { ...A, address: 'a1:7000', zone: '', clusterId: '', knownLevel: NEWEST_LEVEL },
            CALL,
          ),
        ),
      );
      await running.pop()!.stop();
      const refusal = await start(change).then(
        () => fatal[0],
        (error: unknown) => error,
      );
      expect(String(refusal)).to.contain(why);
    });
  }

  it('ends the process when the configured geometry is not the committed one', async () => {
    const server = await start();
    await use(server, (channel) =>
      eventually('the call succeeds', () =>
        channel.call(
          Store.register,
          { ...A, address: 'a1:7000', zone: '', clusterId: '', knownLevel: NEWEST_LEVEL },
          CALL,
        ),
      ),
    );
    await running.pop()!.stop();
    await start({ bootstrap: { geometry: { ...GEOMETRY, lastUid: 799n }, lease: INIT.lease, raiseBy: INIT.raiseBy } });
    expect(fatal.map((error) => (error as Error).message)).to.deep.equal([
      'geometry is fixed at bootstrap: ' +
        'committed uids 0..699 in sections of 10, configured uids 0..799 in sections of 10',
    ]);
  });

  it('refuses invalid admin requests and names the rule', async () => {
    const server = await start();
    await eventually('the node leads', async () => server.node.requireLeading());
    await use(server, async (channel) => {
      const { addMember, updateMember, transferLeader, holdLevel, rejoin } = AdminServiceService;
      const member = { clusterId: '', id: 2, name: 's2', nodeUuid: 'e'.repeat(32), isLearner: true, replacesId: 0 };
      const add = (change: object) =>
        channel.call(addMember, { ...member, address: server.address, peerAddress: server.address, ...change }, CALL);
      const expectInvalid = (call: Promise<unknown>, why: string) => expectRefusal(call, 'INVALID_ARGUMENT', why);
      await expectRefusal(add({ clusterId: 'd'.repeat(32) }), 'PERMISSION_DENIED', `this is cluster ${CLUSTER_ID}`);
      await expectInvalid(add({ id: 0 }), 'id must be');
      await expectInvalid(add({ nodeUuid: 'e' }), 'node_uuid must be 32 hex digits');
      await expectInvalid(add({ replacesId: 2 }), "replaces_id must be another member's");
      await expectInvalid(add({ peerAddress: '127.0.0.1:0' }), 'peer_address: others must be able to dial it');
      await expectInvalid(
        channel.call(updateMember, { name: 's1', address: '', peerAddress: '' }, CALL),
        'got neither',
      );
      await expectInvalid(channel.call(transferLeader, { name: '' }, CALL), 'no other member can lead');
      await expectInvalid(channel.call(transferLeader, { name: 's1' }, CALL), 's1 is already the leader');
      await expectInvalid(channel.call(transferLeader, { name: 's9' }, CALL), 'unknown member s9');
      await expectInvalid(channel.call(holdLevel, { reason: 'x'.repeat(301), isOver: false }, CALL), 'at most 300');
      await expectInvalid(channel.call(rejoin, { clusterId: '', nodeUuid: '' }, CALL), 's1 is not quarantined');
    });
    expect(fatal).to.deep.equal([]);
  });

  it('reports a voter with another state hash, and fails when a majority has that hash', async () => {
    const ports = await freePorts(6);
    const members = [1, 2, 3].map((id) => ({
      id,
      name: `s${id}`,
      address: `127.0.0.1:${ports[id - 1]}`,
      peerAddress: `127.0.0.1:${ports[id + 2]}`,
    }));
    const events: StoreEvent[] = [];
    const nodes: StoreNode[] = [];
    for (const { id, name, address, peerAddress } of members) {
      const addresses = { listen: address, advertise: address, peerListen: peerAddress, peerAdvertise: peerAddress };
      const observe = (event: StoreEvent): void => void (id === 1 && events.push(event));
      const server = await start({
        name,
        nodeId: id,
        dataDir: folder.in(name),
        members,
        electionMinMs: 300,
        observe,
        ...addresses,
      });
      nodes.push(server.node);
    }
    await eventually('a checkpoint is committed', () => {
      const leader = nodes.find(({ isLeading }) => isLeading) ?? expect.fail('no node leads');
      const command = { type: 'register', ...A, address: 'a1:7000' } as const;
      return Promise.all(
        Array.from({ length: CHECKPOINT_EVERY }, (_, at) => leader.propose({ ...command, zone: `z${at}` })),
      );
    });
    const checkpoint = { appliedIndex: CHECKPOINT_EVERY, stateHash: 'f'.repeat(nodes[0]!.stateHash.length) };

    const event = await eventually('s1 reports the difference', async () => {
      nodes[1]!.transport.sendCheckpoint(checkpoint);
      return events.find(({ type }) => type === 'stateDiffers') ?? expect.fail('there is no event');
    });
    expect(event).to.include({ from: 2, index: CHECKPOINT_EVERY });
    expect(fatal).to.deep.equal([]);

    const error = await eventually('s1 fails', async () => {
      for (const { transport } of nodes.slice(1)) transport.sendCheckpoint(checkpoint);
      return fatal[0] ?? expect.fail('no node has failed');
    });
    expect(error).to.be.instanceOf(CorruptionError);
    expect((error as Error).message).to.include('a majority of the voters holds another state');
  });
});

async function use<Result>(server: StoreServer, work: (channel: Channel) => Promise<Result>): Promise<Result> {
  const channel = new GrpcChannel({ address: server.address, clock: systemClock });
  try {
    return await work(channel);
  } finally {
    channel.close();
  }
}

async function hashOf(channel: Channel): Promise<string> {
  const { role } = await channel.call(AdminServiceService.getStatus, {}, CALL);
  return role?.$case === 'store' ? role.value.stateHash : '';
}

async function expectRefusal(starting: Promise<unknown>, code: ErrorCode, why: string): Promise<void> {
  const error = await starting.then(
    () => undefined,
    (reason: unknown) => reason,
  );
  expect(SeqError.is(error, code), String(error)).to.equal(true);
  expect((error as SeqError).message).to.contain(why);
}
