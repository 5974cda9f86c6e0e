import { expect } from 'chai';
import { sleep } from '../../../../src/base/clock.ts';
import { bytesOf, MemoryStorage } from '../../../harness/fixtures/raft-storage.ts';
import { DriverFixture, type DriverNode, TICK_MS, watch } from './fixture.ts';

const ELECTION_MS = 10 * TICK_MS;
const SLOW_MS = 4 * ELECTION_MS;

// Checks Raft hazard 11.
describe('RaftDriver on slow disks', () => {
  let fixture: DriverFixture;
  let leader: DriverNode;
  let followers: DriverNode[];

  async function begin(size: number): Promise<void> {
    fixture = new DriverFixture(size);
    leader = await fixture.begin();
    followers = fixture.nodes.filter((node) => node !== leader);
  }

  function setWriteTime(nodes: readonly DriverNode[], writeMs: number): void {
    for (const { storage } of nodes)
      storage.write = async (batch) => {
        await sleep(fixture.clock, writeMs);
        await MemoryStorage.prototype.write.call(storage, batch);
      };
  }

  /** Returns the result of a proposal after `waitMs`, or `undefined` if it has none. */
  async function propose(waitMs: number): Promise<string | undefined> {
    const outcome = watch(leader.driver.propose(bytesOf('a')));
    await fixture.clock.elapse(waitMs + TICK_MS);
    return outcome.value?.result;
  }

  it('keeps a leader whose followers are nearly as slow', async () => {
    await begin(3);
    setWriteTime([leader], SLOW_MS);
    setWriteTime(followers, 0.6 * SLOW_MS);
    expect(await propose(SLOW_MS)).to.equal('A');
  });

  it('keeps a leader whose slow followers finish one write quickly', async () => {
    await begin(3);
    setWriteTime(fixture.nodes, SLOW_MS);
    await propose(SLOW_MS);
    setWriteTime(followers, 1);
    expect(await propose(SLOW_MS)).to.equal('A');
  });

  it('keeps a slow leader if the fast followers are no quorum', async () => {
    await begin(3);
    fixture.isolate(followers[0]!.id);
    await fixture.clock.elapse(3 * ELECTION_MS);
    setWriteTime([leader], SLOW_MS);
    expect(await propose(SLOW_MS)).to.equal('A');
  });

  it('confirms reads while all disks hang', async () => {
    await begin(3);
    for (const { storage } of fixture.nodes) storage.hold();
    await propose(30 * ELECTION_MS);
    const read = watch(leader.driver.confirmLeadership());
    await fixture.clock.settle();
    expect(read.value).to.equal(1);
    await fixture.expectRecovery();
  });

  it('replaces a leader whose disk hangs, although its followers are slow', async () => {
    await begin(3);
    setWriteTime(followers, SLOW_MS);
    leader.storage.hold();
    await propose(8 * SLOW_MS);
    expect(followers).to.include(fixture.leader);
  });

  it('hands over after one election timeout, although a follower was down until just before', async () => {
    await begin(3);
    fixture.isolate(followers[0]!.id);
    await propose(30 * ELECTION_MS);
    fixture.heal();
    await fixture.clock.elapse(3 * TICK_MS);
    leader.storage.hold();
    await propose(ELECTION_MS + TICK_MS);
    expect(followers).to.include(fixture.leader);
  });

  it('elects a leader in one term if all disks are equally slow', async () => {
    await begin(3);
    setWriteTime(followers, SLOW_MS);
    fixture.isolate(leader.id);
    await fixture.clock.elapse(4 * SLOW_MS);
    expect(fixture.leader?.driver.core.term).to.equal(2);
  });

  it('holds no pre-vote until the last append of a dead leader is on disk', async () => {
    await begin(3);
    setWriteTime(followers, SLOW_MS);
    await propose(0);
    fixture.isolate(leader.id);
    await fixture.clock.elapse(SLOW_MS);
    expect(followers.map(({ driver }) => driver.core.role)).to.deep.equal(['follower', 'follower']);
    await fixture.clock.elapse(4 * SLOW_MS);
    expect(fixture.leader?.driver.core.term).to.equal(2);
  });

  it('does not split the vote when two pre-votes cross', async () => {
    await begin(3);
    setWriteTime(followers, SLOW_MS);
    await fixture.clock.elapse(TICK_MS);
    fixture.isolate(leader.id);
    for (const { driver } of followers) {
      driver.core.campaign();
      // Any input makes the driver send what the core has queued.
      driver.reportUnreachable(leader.id);
    }
    await fixture.clock.settle();
    expect(followers.map(({ driver }) => driver.core.role)).to.deep.equal(['candidate', 'follower']);
  });

  it('elects a fast candidate that needs the vote of a slow disk', async () => {
    await begin(3);
    const [fast, slow] = followers as [DriverNode, DriverNode];
    setWriteTime([slow], SLOW_MS);
    fixture.isLost = ({ type, from }) => type === 'preVote' && from === slow.id;
    fixture.isolate(leader.id);
    await fixture.clock.elapse(6 * SLOW_MS);
    expect(fixture.leader?.id).to.equal(fast.id);
  });

  it('detects the loss of a slowly elected leader within the usual timeout', async () => {
    await begin(3);
    setWriteTime(fixture.nodes, SLOW_MS);
    leader.driver.transferLeader(followers[0]!.id);
    await fixture.clock.elapse(4 * SLOW_MS);
    fixture.isolate(followers[0]!.id);
    fixture.sent.length = 0;
    await fixture.clock.elapse(2 * ELECTION_MS);
    expect(fixture.sent.map(({ type }) => type)).to.include('preVote');
  });

  it('completes a transfer among slow voters in one term, while proposals keep arriving', async () => {
    await begin(5);
    setWriteTime(followers, SLOW_MS);
    leader.driver.transferLeader(followers[0]!.id);
    for (let count = 0; count < 16; count++) await propose(ELECTION_MS);
    expect([fixture.leader?.id, fixture.leader?.driver.core.term]).to.deep.equal([followers[0]!.id, 2]);
  });

  for (const state of ['silent', 'unreachable']) {
    it(`gives up a transfer after one election timeout if the target is ${state}`, async () => {
      await begin(3);
      const { id } = followers[0]!;
      fixture.isolate(id);
      if (state === 'silent') await fixture.clock.elapse(3 * ELECTION_MS);
      leader.driver.transferLeader(id);
      if (state === 'unreachable') leader.driver.reportUnreachable(id);
      await fixture.clock.elapse(ELECTION_MS + TICK_MS);
      expect(await propose(0)).to.equal('A');
    });
  }
});
