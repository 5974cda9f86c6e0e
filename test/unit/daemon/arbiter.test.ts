import { expect } from 'chai';
import { systemClock } from '../../../src/base/clock.ts';
import { SeqError } from '../../../src/base/errors.ts';
import { arbiterPortOf, WINDOWS_PER_DECISION_MAX } from '../../../src/daemon/arbiter.ts';
import { toSectionId } from '../../../src/model/ids.ts';
import type { StoreNode } from '../../../src/store/node.ts';
import type { Command } from '../../../src/store/state/command.ts';
import { ScaledSet } from '../../harness/fixtures/full-set.ts';
import { INIT, raiseOf, run, TestReplica } from '../../harness/fixtures/store.ts';

const [A, B] = [run('a1'), run('a2')];

describe('arbiterPortOf', () => {
  it('assign truncates a decision at WINDOWS_PER_DECISION_MAX windows, not by section count', async () => {
    const set = new ScaledSet(1);
    set.dealOut();
    const { sections } = set.state;
    const proposed: Command[] = [];
    const propose = async (command: Command) => ({ result: { type: 'done', count: proposed.push(command) } });
    const port = arbiterPortOf({ state: set.state, propose } as unknown as StoreNode, systemClock);
    const moves = [{ firstSection: toSectionId(0), sectionCount: sections.length, to: set.view().allocs[0]! }];
    const decision = { arbiterTerm: 1, basedOn: set.state.version, moves, cause: 'noOwner', reason: '' } as const;
    await port.assign(decision);
    for (let section = 1; section < 20_000; section += 2)
      set.state.setSection(section, { ...sections[section]!, isPinned: true });
    await port.assign(decision);
    const counts = proposed.flatMap((command) =>
      command.type === 'assign' ? command.runs.map(({ sectionCount }) => sectionCount) : [],
    );
    expect(counts).to.deep.equal([sections.length, WINDOWS_PER_DECISION_MAX]);
  });

  const impostor = { allocId: B.allocId, incarnation: A.incarnation };
  for (const [situation, registered] of [
    ['is current', []],
    ['is superseded but still owns sections', [run('a1', 2)]],
    ['was also registered under that other name', [impostor]],
  ] as const) {
    // Checks rule 27.
    it(`view ignores a death reported under another name if the incarnation ${situation}`, () => {
      const store = TestReplica.with(A, B);
      store.assign(A, 0, 20);
      for (const caller of registered) store.register(caller);
      const { port } = join(store);
      store.run({ type: 'reportDeath', ...impostor, reason: '', atMs: 1 });
      expect([...port.view()!.dead]).to.deep.equal([]);
      store.run({ type: 'reportDeath', ...A, reason: '', atMs: 1 });
      expect([...port.view()!.dead]).to.deep.equal([A.incarnation]);
    });
  }

  it('view returns undefined on a follower and before the bootstrap', () => {
    const { node, port } = join(TestReplica.with(A));
    node.isLeading = false;
    expect(port.view()).to.equal(undefined);
    expect(join(new TestReplica()).port.view()).to.equal(undefined);
  });

  it('view returns the term, the eligible AllocSvrs and the owners of the applied state', () => {
    const store = TestReplica.with(A, B, run('a3'));
    store.assign(A, 0, 20);
    store.assign(B, 20, 10);
    store.planMove(B, 15, 5);
    store.register(run('a1', 2));
    store.drain(run('a3'));
    const view = join(store).port.view()!;
    expect([view.term, view.version, view.lease]).to.deep.equal([5, store.state.version, INIT.lease]);
    expect(
      view.allocs.map(({ id, incarnation }) => [id, incarnation]),
      'the newest runs that are not about to stop',
    ).to.deep.equal([
      ['a1', run('a1', 2).incarnation],
      ['a2', B.incarnation],
    ]);
    expect(view.ownedRanges).to.deep.equal([
      {
        firstSection: 0,
        sectionCount: 15,
        ownerIncarnation: A.incarnation,
        ownerId: A.allocId,
        next: undefined,
        counterHolder: undefined,
        isPinned: false,
      },
      {
        firstSection: 15,
        sectionCount: 5,
        ownerIncarnation: A.incarnation,
        ownerId: A.allocId,
        next: B.incarnation,
        counterHolder: undefined,
        isPinned: false,
      },
      {
        firstSection: 20,
        sectionCount: 10,
        ownerIncarnation: B.incarnation,
        ownerId: B.allocId,
        next: undefined,
        counterHolder: undefined,
        isPinned: false,
      },
      {
        firstSection: 30,
        sectionCount: 40,
        ownerIncarnation: undefined,
        ownerId: undefined,
        next: undefined,
        counterHolder: undefined,
        isPinned: false,
      },
    ]);
  });

  it('view recomputes ownedRanges after an assignment, but not after a raise', () => {
    const store = TestReplica.with(A);
    store.assign(A, 0);
    const { port } = join(store);
    const { ownedRanges } = port.view()!;
    store.raise(A, raiseOf(0, 1, 5_000n));
    expect(port.view()!.ownedRanges).to.equal(ownedRanges);
    store.assign(A, 1);
    expect(port.view()!.ownedRanges).to.not.equal(ownedRanges);
  });

  for (const kind of ['assign', 'planMove'] as const) {
    it(`proposes ${kind} with the term and the version that it was decided on`, async () => {
      const { node, port } = join(TestReplica.with(A));
      const view = port.view()!;
      const moves = [{ firstSection: toSectionId(3), sectionCount: 4, to: view.allocs[0]! }];
      await port[kind]({ arbiterTerm: view.term, basedOn: view.version, moves, cause: 'operator', reason: 'why' });
      const runs = [{ firstSection: 3, sectionCount: 4, ...A }];
      const [proposed] = node.proposed;
      expect(proposed).to.deep.include({ type: kind, arbiterTerm: 5, basedOn: view.version, runs, reason: 'why' });
      expect(proposed).to.have.property('atMs').that.is.above(1_700_000_000_000);
    });
  }

  it('settleWait succeeds for the current leaseNumber and returns a refusal for another', async () => {
    const { node, port } = join(TestReplica.with(A));
    const settled = { arbiterTerm: 5, leaseNumber: 0 };
    expect(await port.settleWait(settled)).to.equal(undefined);
    expect(await port.settleWait({ ...settled, leaseNumber: 1 })).to.match(/waited for lease 1/);
    expect(node.proposed[0]).to.deep.include({ type: 'settleWait', ...settled });
  });

  it('view includes oldWriteWaitMs until a lowered write timeout is settled', async () => {
    const store = TestReplica.with(A);
    store.state.setLevel(3);
    store.run({ type: 'lowerWriteTimeout', writeTimeoutMs: 1_000, reason: '', atMs: 0 });
    const { port } = join(store);
    expect(port.view()?.oldWriteWaitMs).to.be.above(10_000);
    expect(await port.settleWriteTimeout({ arbiterTerm: 5, leaseNumber: 1 })).to.equal(undefined);
    expect(port.view()?.oldWriteWaitMs).to.equal(undefined);
  });

  it('assign resolves with a refusal for a stale term, and rejects if leadership is lost', async () => {
    const { node, port } = join(TestReplica.with(A));
    const decision = {
      arbiterTerm: 4,
      basedOn: port.view()!.version,
      moves: [],
      cause: 'operator' as const,
      reason: 'of a former term',
    };
    expect(await port.assign(decision)).to.match(/decided in term 4/);
    node.failure = new SeqError('UNAVAILABLE', 'lost its leadership');
    const error = await port.assign(decision).then(
      () => undefined,
      (reason: unknown) => reason,
    );
    expect(error).to.equal(node.failure);
  });
});

/** A StoreSvr that leads in term 5 and applies what is proposed at once. */
function join(store: TestReplica) {
  const node = {
    isLeading: true,
    raft: { term: 5 },
    proposed: [] as Command[],
    failure: undefined as SeqError | undefined,
    get state() {
      return store.state;
    },
    async propose(command: Command) {
      if (node.failure !== undefined) throw node.failure;
      node.proposed.push(command);
      return { index: 1, term: 5, result: store.run(command, 5) };
    },
  };
  return { node, port: arbiterPortOf(node as unknown as StoreNode, systemClock) };
}
