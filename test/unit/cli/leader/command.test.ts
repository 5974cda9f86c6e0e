import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { planTransfer } from '../../../../src/cli/leader/command.ts';
import type { CheckedGroup } from '../../../../src/cli/member/checks.ts';

type Member = CheckedGroup['members'][number];

function member(id: number, change: Partial<Member> = {}): Member {
  const rest = {
    peerAddress: '',
    address: '',
    nodeUuid: 'u',
    isActive: true,
    answers: true,
    role: 'voter',
    lag: 0n,
    fault: undefined,
    wantsVote: false,
    replacesId: 0,
    matchIndex: 100n,
  };
  return { id, name: `store-${id}`, ...rest, ...change };
}

describe('planTransfer', () => {
  const members = [
    member(1),
    member(2, { matchIndex: 90n }),
    member(3, { matchIndex: 95n }),
    member(4, { role: 'learner' }),
    member(5, { fault: { kind: 'diskStalled', text: 'cannot persist' } }),
  ];
  const plan = (name: string) => planTransfer({ members, leaderId: 1 }, name);

  it('chooses the named voter, or else the most up-to-date healthy one', () => {
    expect(plan('')).to.deep.equal({ from: 'store-1', to: 'store-3' });
    expect(plan('store-2')).to.deep.equal({ from: 'store-1', to: 'store-2' });
  });

  for (const [name, code, message] of [
    ['store-1', 'INVALID_ARGUMENT', 'store-1 is already the leader'],
    ['store-4', 'INVALID_ARGUMENT', 'store-4 is not a voter'],
    ['store-5', 'UNAVAILABLE', 'store-5 cannot persist'],
    ['store-9', 'INVALID_ARGUMENT', 'unknown member store-9'],
  ] as const) {
    it(`throws ${code} with "${message}" for the target ${name}`, () => {
      expect(() => plan(name))
        .to.throw(SeqError, message)
        .with.property('code', code);
    });
  }

  it('refuses if the leader is the only voter', () => {
    expect(() => planTransfer({ members: [member(1)], leaderId: 1 }, '')).to.throw(
      SeqError,
      'no other member can lead',
    );
  });
});
