import { expect } from 'chai';
import { CHECKPOINT_EVERY, Checkpoints, Divergence } from '../../../../src/store/state/consistency-check.ts';

const at = (index: number, stateHash: string) => ({ index, stateHash });

describe('checkpoints', () => {
  it('record the hash at a checkpoint index, even if that entry is a no-op', () => {
    const one = new Checkpoints();
    one.add(99, { before: 'a', after: 'b' });
    one.add(100, { before: 'b', after: 'c' });
    one.add(101, { before: 'c', after: 'd' });
    const other = new Checkpoints();
    other.add(99, { before: 'a', after: 'b' });
    // Entry 100 is a no-op here: nothing was applied, so the state after it is the one after 99.
    other.add(101, { before: 'b', after: 'd' });
    expect([one.at(100), other.at(100)]).to.deep.equal(['c', 'b']);
  });

  it('are undefined for indexes before the first added entry', () => {
    const checkpoints = new Checkpoints();
    checkpoints.add(150, { before: 'a', after: 'b' });
    expect([checkpoints.at(100), checkpoints.latest]).to.deep.equal([undefined, undefined]);
  });

  it('are limited to the latest 64', () => {
    const checkpoints = new Checkpoints();
    for (let place = 1; place <= 65; place += 1)
      checkpoints.add(place * CHECKPOINT_EVERY, { before: 'x', after: `${place}` });
    expect([checkpoints.at(100), checkpoints.at(200), checkpoints.latest]).to.deep.equal([
      undefined,
      '2',
      at(6_500, '65'),
    ]);
  });
});

describe('Divergence.check', () => {
  const own = new Map([
    [100, 'mine'],
    [200, 'later'],
  ]);
  const verdictOf = (divergence: Divergence, voters = [1, 2, 3]) => divergence.check(voters, (index) => own.get(index));

  it("returns 'agrees' without reports, for equal hashes, or for an index without a local hash", () => {
    const divergence = new Divergence();
    expect(verdictOf(divergence).type).to.equal('agrees');
    divergence.record(2, at(100, 'mine'));
    divergence.record(3, at(900, 'other'));
    expect(verdictOf(divergence).type).to.equal('agrees');
  });

  it("returns 'differs' if peers have other hashes but no majority shares one", () => {
    const divergence = new Divergence();
    divergence.record(2, at(100, 'other'));
    divergence.record(3, at(100, 'third'));
    expect(verdictOf(divergence)).to.include({ type: 'differs', index: 100 });
  });

  it("returns 'alone' if a majority of voters shares another hash at the same index", () => {
    const divergence = new Divergence();
    divergence.record(2, at(100, 'theirs'));
    divergence.record(3, at(100, 'theirs'));
    expect(verdictOf(divergence)).to.deep.equal({ type: 'alone', index: 100 });
    expect(verdictOf(divergence, [1, 2, 3, 4, 5]).type, 'two of five are no majority').to.equal('differs');
  });

  it("returns 'differs', not 'alone', in a group of two", () => {
    const divergence = new Divergence();
    divergence.record(2, at(100, 'theirs'));
    expect(verdictOf(divergence, [1, 2]).type).to.equal('differs');
  });

  it('discards the report of a node that is no longer a voter', () => {
    const divergence = new Divergence();
    for (const id of [2, 3]) divergence.record(id, at(100, 'theirs'));
    expect(verdictOf(divergence, [1, 2]).type).to.equal('differs');
    expect(verdictOf(divergence, [1, 2, 3]).type, 'node 3 is asked anew').to.equal('differs');
  });
});
