import { once } from 'node:events';
import { expect } from 'chai';
import { systemClock } from '../../../../src/base/clock.ts';
import { type ErrorCode, SeqError } from '../../../../src/base/errors.ts';
import type { Incarnation } from '../../../../src/model/ids.ts';
import { NO_VERSION } from '../../../../src/model/version.ts';
import type { Applied } from '../../../../src/raft/driver/driver.ts';
import { GrpcChannel } from '../../../../src/rpc/client/channel.ts';
import { versionToWire } from '../../../../src/rpc/codec/model.ts';
import { RouteServiceService } from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { StoreServiceService as Store, type WatchResponse } from '../../../../src/rpc/gen/seqsvr/v1/store.ts';
import { GrpcServer } from '../../../../src/rpc/server/server.ts';
import { Handlers } from '../../../../src/rpc/server/service.ts';
import { assignmentOf, storeRouteService, storeService } from '../../../../src/store/api/store-service.ts';
import { TableWatchers } from '../../../../src/store/api/watchers.ts';
import type { LeaseAuthority } from '../../../../src/store/arbiter-port.ts';
import type { StoreNode } from '../../../../src/store/node.ts';
import type { Command } from '../../../../src/store/state/command.ts';
import type { ApplyResult } from '../../../../src/store/state/state-machine.ts';
import type { StoreState } from '../../../../src/store/state/state.ts';
import { expectIdle } from '../../../harness/idle.ts';
import { CLUSTER_ID, GENERATION, GEOMETRY, INIT, run, TestReplica } from '../../../harness/fixtures/store.ts';

const A = run('a1');
const LATER_A = run('a1', 2);
const windowQuery = { since: undefined, firstBlock: 0, knownLevel: 3 };
const CALL = { timeoutMs: 5_000 };
const NOT_LEADER = new SeqError('NOT_LEADER', 's1 does not lead, s2 does', {
  redirect: { id: 's2', address: 's2:7100' },
});

/** A StoreSvr without Raft: what is proposed is applied at once, and a test can act in the middle of a confirmation. */
class StubNode implements Pick<StoreNode, 'state' | 'requireLeading' | 'propose' | 'confirmLeadership'> {
  readonly store = new TestReplica();
  readonly proposed: Command[] = [];
  isLeading = true;
  duringConfirmation: () => void = () => undefined;

  get state(): StoreState {
    return this.store.state;
  }

  /** The AllocSvrs that are too old. */
  readonly outdated = new Set<string>();
  readonly level = {
    admitAlloc: ({ allocId }: { readonly allocId: string }, knownLevel: number): void => {
      if (this.outdated.has(allocId)) throw new SeqError('PERMISSION_DENIED', `${allocId} knows level ${knownLevel}`);
    },
  };

  requireLeading(): void {
    if (!this.isLeading) throw NOT_LEADER;
  }

  async propose(command: Command): Promise<Applied<ApplyResult>> {
    this.proposed.push(command);
    return { index: this.proposed.length, term: 1, result: this.store.run(command) };
  }

  async confirmLeadership(): Promise<void> {
    this.duringConfirmation();
  }
}

class StubAuthority implements LeaseAuthority {
  readonly identityOf: Incarnation[] = [];
  mayAnswer = true;
  leftMs = 0;

  waitLeftMs(): number {
    return this.leftMs;
  }

  mayRenew(): boolean {
    return this.mayAnswer;
  }

  recordRenewal(incarnation: Incarnation): void {
    this.identityOf.push(incarnation);
  }

  heardMsAgo(): undefined {
    return undefined;
  }
}

describe('StoreService', () => {
  let node: StubNode;
  let authority: StubAuthority;
  let watchers: TableWatchers;
  let server: GrpcServer;
  let channel: GrpcChannel;

  beforeEach(async () => {
    node = new StubNode();
    node.store.run(INIT);
    node.store.register(A);
    authority = new StubAuthority();
    const storeNode = node as unknown as StoreNode;
    watchers = new TableWatchers({
      assignmentOf: (caller, query) => assignmentOf(storeNode, caller, query),
      version: () => node.state.version,
    });
    const bugs = (error: unknown): void => expect.fail(String(error));
    const handlers = new Handlers({
      clock: systemClock,
      onBug: bugs,
      routingVersion: () => node.state.cluster?.version,
    });
    const services = [
      storeService({ node: storeNode, authority, watchers, handlers, clock: systemClock }),
      storeRouteService(storeNode, handlers),
    ];
    server = await GrpcServer.start({ address: '127.0.0.1:0', services, clock: systemClock });
    channel = new GrpcChannel({ address: server.address, clock: systemClock });
  });

  // Whatever a test made fail, the service still works and nothing is left in flight.
  afterEach(async () => {
    node.isLeading = true;
    node.duringConfirmation = () => undefined;
    if (node.state.cluster === undefined) node.store.run(INIT);
    try {
      await expectIdle(() => register(run('f9')), server, channel);
    } finally {
      channel.close();
      server.cut();
    }
  });

  const renew = (ask: object = {}) =>
    channel.call(
      Store.renew,
      {
        ...A,
        routingVersion: undefined,
        loads: [],
        probeResults: [],
        unusedCount: 0n,
        replyCount: 0n,
        windowQuery,
        ...ask,
      },
      CALL,
    );
  const register = (ask: object = {}) =>
    channel.call(Store.register, { ...A, address: 'a1:7000', zone: '', clusterId: '', ...ask }, CALL);
  const raise = (raises: readonly { section: number; epoch: bigint; to: bigint }[], ask: object = {}) =>
    channel.call(Store.raise, { ...A, raises: raises.map((raise) => ({ ceilings: [], ...raise })), ...ask }, CALL);
  const release = (run0: object = {}, ask: object = {}) =>
    channel.call(
      Store.release,
      {
        ...A,
        generation: BigInt(GENERATION),
        releases: [{ firstSection: 0, sectionCount: 1, epoch: 1n, trueMax: 5n, digest: Buffer.alloc(0), ...run0 }],
        ...ask,
      },
      CALL,
    );

  it('refuses a former cluster id only while the name renews from another address', async () => {
    const clusterId = 'd'.repeat(32);
    node.state.setLevel(3);
    node.state.setLineage([clusterId]);
    const moved = () => register({ ...run('a1', 3), clusterId, address: 'b:1' }).catch((error: unknown) => error);
    authority.leftMs = 1;
    expect(await moved()).to.include({ superseded: true, retryAfterMs: 500 });
    await register({ ...LATER_A, clusterId });
    node.store.drain(LATER_A);
    expect(await moved()).to.include({ code: 'UNAVAILABLE' });
    authority.leftMs = 0;
    expect(await moved()).to.include({ clusterId: CLUSTER_ID });
    authority.leftMs = 1;
    await register({ ...run('a1', 4), clusterId: CLUSTER_ID });
  });

  it('refuses to register or renew an AllocSvr that is too old for the cluster, and keeps no lease', async () => {
    node.outdated.add(A.allocId);
    for (const [call, words] of [
      [register({ knownLevel: 1 }), 'a1 knows level 1'],
      [renew(), 'a1 knows level 0'],
    ] as const) {
      const error = await call.catch((caught: unknown) => caught);
      expect(SeqError.is(error, 'PERMISSION_DENIED') && error.message).to.include(words);
    }
    expect([node.proposed, authority.identityOf]).to.deep.equal([[], []]);
  });

  // Checks rule 41.
  it('sends no windows to an AllocSvr that would ignore own ceilings or counts no replies', async () => {
    const calls = [undefined, { ...windowQuery, knownLevel: 2 }].flatMap((query) => [
      () => renew({ windowQuery: query }),
      () => channel.call(Store.load, { ...A, windowQuery: query }, CALL),
      () => channel.call(Store.drain, { ...A, windowQuery: query }, CALL),
    ]);
    for (const call of [...calls, () => renew({ replyCount: undefined })]) {
      const error = await call().catch((caught: unknown) => caught);
      expect(SeqError.is(error, 'PERMISSION_DENIED') && error.message).to.include('a1 is too old');
    }
    expect([node.proposed, authority.identityOf]).to.deep.equal([[], []]);
  });

  describe('renew', () => {
    it("answers with the committed lease, and with the table and windows if the caller's is older", async () => {
      node.store.assign(A, 0, 70);
      const { lease, assignment } = await renew();
      expect(lease).to.deep.equal({ ...INIT.lease, waitMs: 3184 });
      expect(assignment?.windows).to.deep.equal([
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
      expect((await renew({ routingVersion: versionToWire(node.state.version) })).assignment).to.equal(undefined);
      expect(authority.identityOf).to.deep.equal([A.incarnation, A.incarnation]);
    });

    const changes: readonly (readonly [string, () => void, ErrorCode, string])[] = [
      ['the incarnation is superseded', () => node.store.register(LATER_A), 'NOT_OWNER', 'superseded'],
      ['the arbiter forbids the renewal', () => (authority.mayAnswer = false), 'UNAVAILABLE', 'being reassigned'],
      ['the node no longer leads', () => (node.isLeading = false), 'NOT_LEADER', 's2 does'],
    ];
    for (const [name, change, code, why] of changes) {
      it(`is refused when ${name}, before or during the quorum round`, async () => {
        node.duringConfirmation = change;
        await expectError(renew(), code, why);
        node.duringConfirmation = () => undefined;
        await expectError(renew(), code, why);
        expect(authority.identityOf, 'what was not answered does not count').to.deep.equal([]);
      });
    }

    it('reports a superseded incarnation only after a quorum round, in renew, raise and watch', async () => {
      node.store.register(LATER_A);
      node.duringConfirmation = () => {
        throw NOT_LEADER;
      };
      await expectError(renew(), 'NOT_LEADER', 's2');
      await expectError(raise([{ section: 0, epoch: 1n, to: 5n }]), 'NOT_LEADER', 's2');
      const stream = channel.serverStream(Store.watch, { windowQuery, ...A, routingVersion: undefined });
      const [error] = (await once(
        stream.on('data', () => undefined),
        'error',
      ).catch((reason: unknown) => [reason])) as [Parameters<GrpcChannel['errorOf']>[0]];
      expect(channel.errorOf(error).code).to.equal('NOT_LEADER');
    });

    it('is refused for an unregistered AllocSvr or a malformed incarnation', async () => {
      await expectError(renew({ allocId: 'a9' }), 'NOT_OWNER', 'is not registered');
      await expectError(renew({ incarnation: 'no' }), 'INVALID_ARGUMENT', 'incarnation must be 32 hex digits');
    });

    it('rejects on a follower with a definite NOT_LEADER and a redirect', async () => {
      node.isLeading = false;
      const error = await expectError(renew(), 'NOT_LEADER', 's2 does');
      expect([error.redirect, error.definite]).to.deep.equal([{ id: 's2', address: 's2:7100' }, true]);
    });

    // Checks rule 17.
    it('is rejected without a quorum, and is not recorded', async () => {
      node.duringConfirmation = () => {
        throw NOT_LEADER;
      };
      await expectError(renew(), 'NOT_LEADER', 's2');
      expect(authority.identityOf).to.deep.equal([]);
    });
  });

  describe('register', () => {
    it('returns the cluster id, geometry, raiseBy and lease terms', async () => {
      expect(await register({ ...run('a2'), clusterId: CLUSTER_ID })).to.deep.equal({
        clusterId: CLUSTER_ID,
        geometry: GEOMETRY,
        raiseBy: INIT.raiseBy,
        lease: { ...INIT.lease, waitMs: 3184 },
      });
      expect(node.state.isCurrent(run('a2'))).to.equal(true);
    });

    it('is refused for another cluster, an invalid address or id, or a superseded incarnation', async () => {
      const stray = await expectError(
        register({ clusterId: 'd'.repeat(32) }),
        'UNAVAILABLE',
        `this is cluster ${CLUSTER_ID}`,
      );
      expect(stray.misdirected, 'as good as no answer').to.equal('cluster');
      for (const address of ['', 'a1', 'a1:x', 'a1:99999'])
        await expectError(register({ address }), 'INVALID_ARGUMENT', 'host:port');
      await expectError(register({ allocId: '../a1' }), 'INVALID_ARGUMENT', 'alloc id');
      expect(node.proposed).to.deep.equal([]);
      await register(LATER_A);
      const error = await expectError(register(), 'NOT_OWNER', 'superseded');
      expect(error.definite, 'the entry changed nothing').to.equal(true);
    });

    it('rejects with NOT_LEADER on a follower, and with UNAVAILABLE before the bootstrap', async () => {
      node.isLeading = false;
      await expectError(register(), 'NOT_LEADER', 's2');
      Object.assign(node, { store: new TestReplica(), isLeading: true });
      await expectError(register(), 'UNAVAILABLE', 'not initialised yet');
    });
  });

  describe('raise', () => {
    it('returns a maxSeq or an error for each item, in request order', async () => {
      node.store.assign(A, 0, 2);
      const { outcomes } = await raise([
        { section: 1, epoch: 1n, to: 500n },
        { section: 2, epoch: 1n, to: 500n },
        { section: 0, epoch: 1n, to: 50n },
      ]);
      expect(outcomes.map(({ maxSeq, error }) => [maxSeq, error?.code, error?.definite])).to.deep.equal([
        [500n, undefined, undefined],
        [0n, 'NOT_OWNER', true],
        [100n, undefined, undefined],
      ]);
    });

    it('rejects a superseded incarnation with NOT_OWNER without proposing an entry', async () => {
      node.store.register(LATER_A);
      await expectError(raise([{ section: 0, epoch: 1n, to: 500n }]), 'NOT_OWNER', 'superseded');
      expect(node.proposed).to.deep.equal([]);
    });

    it('rejects more than 10,000 items or out-of-range values without proposing an entry', async () => {
      const good = { section: 0, epoch: 1n, to: 500n };
      await expectError(
        raise(Array.from({ length: 10_001 }, () => good)),
        'INVALID_ARGUMENT',
        'at most 10000 raises, got 10001',
      );
      await expectError(raise([{ ...good, to: 2n ** 63n }]), 'PROTOCOL', '2^63-1, got 9223372036854775808');
      await expectError(raise([{ ...good, epoch: 2n ** 53n }]), 'PROTOCOL', 'epoch');
      expect(node.proposed).to.deep.equal([]);
    });
  });

  describe('release and drain', () => {
    it('drain counts an AllocSvr without a recorded renewal as a successor until its wait ends', async () => {
      node.store.register(run('b2'));
      const successorCount = async (): Promise<number> =>
        (await channel.call(Store.drain, { windowQuery, ...A }, CALL)).successorCount;
      authority.leftMs = 1;
      expect(await successorCount()).to.equal(1);
      authority.leftMs = 0;
      expect(await successorCount()).to.equal(0);
    });

    it('writes a drain to the log once, however often the AllocSvr polls', async () => {
      for (let poll = 0; poll < 3; poll++) await channel.call(Store.drain, { ...A, windowQuery }, CALL);
      expect(node.proposed.map(({ type }) => type)).to.deep.equal(['drain']);
    });

    it('marks sections as quiet if the release says so', async () => {
      node.store.assign(A, 0, 2);
      await release();
      await release({ firstSection: 1, isQuiet: true });
      expect([0, 1].map((section) => node.store.section(section).isQuiet)).to.deep.equal([undefined, true]);
    });

    it('release returns the released and refused counts, and drain the remaining windows', async () => {
      node.store.assign(A, 0, 2);
      expect(await release()).to.deep.equal({ releasedCount: 1, refusedCount: 0 });
      expect(await release()).to.deep.equal({ releasedCount: 0, refusedCount: 1 });
      const { assignment } = await channel.call(Store.drain, { ...A, windowQuery }, CALL);
      expect(assignment?.windows.map(({ firstSection, sectionCount }) => [firstSection, sectionCount])).to.deep.equal([
        [1, 1],
      ]);
      expect(node.state.mayOwn(A)).to.equal(false);
    });

    it('are refused for out-of-range values, another generation or a superseded incarnation', async () => {
      await expectError(release({ sectionCount: 71 }), 'PROTOCOL', 'lie outside a set of 70');
      await expectError(release({ sectionCount: 0 }), 'PROTOCOL', 'lie outside');
      await expectError(release({ trueMax: 2n ** 63n }), 'PROTOCOL', '2^63-1');
      expect(node.proposed).to.deep.equal([]);
      await expectError(release({}, { generation: 1n }), 'NOT_OWNER', 'generation 1 is over');
      node.store.register(LATER_A);
      await expectError(channel.call(Store.drain, { ...A, windowQuery }, CALL), 'NOT_OWNER', 'superseded');
    });
  });

  describe('confirm', () => {
    const confirm = (...sections: (readonly [section: number, epoch: bigint])[]) =>
      channel.call(Store.confirm, { ...A, sections: sections.map(([section, epoch]) => ({ section, epoch })) }, CALL);

    // Checks rule 29.
    it('confirms ownership by a quorum round that starts after the call', async () => {
      node.store.register(run('a2'));
      node.store.assign(A, 0, 3);
      node.duringConfirmation = () => {
        node.store.assign(run('a2'), 1);
        node.store.assign(A, 2);
      };
      const { owned } = await confirm([0, 1n], [1, 1n], [2, 1n], [2, 2n], [3, 0n]);
      expect(owned).to.deep.equal([true, false, false, true, false]);
    });

    it('is refused without a quorum', async () => {
      node.store.assign(A, 0);
      node.duringConfirmation = () => {
        throw NOT_LEADER;
      };
      await expectError(confirm([0, 1n]), 'NOT_LEADER', 's2');
    });

    it('is refused if leadership is lost or the caller is superseded during the quorum round', async () => {
      node.store.assign(A, 0);
      node.duringConfirmation = () => void node.store.register(LATER_A);
      await expectError(confirm([0, 1n]), 'NOT_OWNER', 'superseded');
      node.duringConfirmation = () => (node.isLeading = false);
      await expectError(confirm([0, 1n]), 'NOT_LEADER', 's2');
    });
  });

  describe('load', () => {
    it('reads the windows after a quorum confirmed the leader', async () => {
      node.duringConfirmation = () => void node.store.assign(A, 3);
      const { assignment } = await channel.call(Store.load, { ...A, windowQuery }, CALL);
      expect(assignment?.windows.map(({ firstSection }) => firstSection)).to.deep.equal([3]);
    });

    it('rejects with NOT_OWNER if the caller is superseded during the quorum round', async () => {
      node.duringConfirmation = () => void node.store.register(LATER_A);
      await expectError(channel.call(Store.load, { ...A, windowQuery }, CALL), 'NOT_OWNER', 'superseded');
    });
  });

  describe('watch', () => {
    const watch = (ask: object = {}) =>
      channel.serverStream(Store.watch, { windowQuery, ...A, routingVersion: undefined, ...ask });

    it('pushes the table immediately and on each new version, without recording a renewal', async () => {
      const stream = watch();
      const [first] = (await once(stream, 'data')) as [WatchResponse];
      expect(first.assignment?.routing?.version).to.deep.equal(versionToWire(node.state.version));
      node.store.assign(A, 0);
      watchers.push();
      const [second] = (await once(stream, 'data')) as [WatchResponse];
      expect(second.assignment?.windows.length).to.equal(1);
      expect(authority.identityOf).to.deep.equal([]);
      const ended = once(stream, 'end');
      watchers.close();
      stream.resume();
      await ended;
    });

    it('fails with NOT_OWNER for a superseded incarnation, and with NOT_LEADER on a follower', async () => {
      node.store.register(LATER_A);
      const [refused] = (await once(watch(), 'error')) as [Parameters<GrpcChannel['errorOf']>[0]];
      expect(channel.errorOf(refused)).to.deep.include({ code: 'NOT_OWNER', definite: true });
      node.isLeading = false;
      const [elsewhere] = (await once(watch(LATER_A), 'error')) as [Parameters<GrpcChannel['errorOf']>[0]];
      expect(channel.errorOf(elsewhere)).to.deep.include({ code: 'NOT_LEADER', definite: true });
    });
  });

  describe('getRoute', () => {
    const route = (version = NO_VERSION) =>
      channel.call(RouteServiceService.getRoute, { routingVersion: versionToWire(version), setsVersion: 0n }, CALL);

    it("returns the table only if the caller's version is older, even on a follower", async () => {
      node.isLeading = false;
      expect((await route()).routing?.runs).to.deep.equal([{ sectionCount: 70, alloc: 0, epoch: 0n }]);
      expect((await route(node.state.version)).routing).to.equal(undefined);
    });

    it('marks the reply to a strict request as unconfirmed on a follower', async () => {
      const strictly = () => channel.call(RouteServiceService.getRoute, { setsVersion: 0n, strict: true }, CALL);
      expect((await strictly()).unconfirmed).to.equal(undefined);
      node.isLeading = false;
      node.duringConfirmation = () => node.requireLeading();
      expect((await strictly()).unconfirmed).to.equal(true);
    });

    it('rejects with UNAVAILABLE and retryAfterMs before the bootstrap', async () => {
      Object.assign(node, { store: new TestReplica() });
      const error = await expectError(route(), 'UNAVAILABLE', 'not initialised yet');
      expect(error.retryAfterMs).to.equal(200);
    });
  });
});

async function expectError(call: Promise<unknown>, code: ErrorCode, why: string): Promise<SeqError> {
  const error = await call.then(
    (answer) => new Error(`it was answered: ${String(answer)}`),
    (reason: unknown) => reason,
  );
  expect(SeqError.is(error, code), `wanted ${code}, got ${String(error)}`).to.equal(true);
  expect((error as SeqError).message).to.contain(why);
  return error as SeqError;
}
