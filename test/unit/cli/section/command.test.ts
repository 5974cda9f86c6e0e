import { expect } from 'chai';
import { messageOf } from '../../../../src/base/errors.ts';
import { untilMoved } from '../../../../src/cli/section/command.ts';
import { ClusterSession } from '../../../../src/cli/connect/session.ts';

/**
 * Waits for a uid section and a key section to reach b. One state, such as `a>b a`, holds for a second; the last stays.
 */
function outcomeOf(states: readonly string[]): Promise<string> {
  const finder = {
    leftMs: 60_000,
    pause: async (ms: number) => void (finder.leftMs -= ms),
    callLeader: async () => {
      const state = states[Math.floor((60_000 - finder.leftMs) / 1_000)] ?? states.at(-1)!;
      const [uids, keys] = state
        .split(' ')
        .map((text, firstSection) => ({ firstSection, sectionCount: 1, allocId: text[0], nextAllocId: text[2] ?? '' }));
      return { sections: [uids], keys: { sections: [keys] } };
    },
  };
  const session = Object.assign(new ClusterSession({ endpoints: [], timeoutMs: 1 }), { finder });
  return untilMoved(session, [
    { firstSection: 0, lastSection: 1, sectionCount: 2, from: 'a', to: 'b', reason: '' },
  ]).then(() => 'done', messageOf);
}

describe('untilMoved', () => {
  it('keeps waiting through a slow batch and the pause before the next one', async () => {
    expect(await outcomeOf(['a>b a', 'a>b a', 'a>b a', 'a>b a', 'b a', 'b a>b', 'b b'])).to.equal('done');
  });

  it('rejects when the remaining moves are cancelled', async () => {
    expect(await outcomeOf(['a>b a>b', 'b a'])).to.include('1 of 2 sections have moved; 1 were cancelled');
  });
});
