import { expect } from 'chai';
import { type Block, parseDataFile } from '../data-file.ts';
import { quorumScript } from '../quorum-script.ts';

describe('the quorum commands', () => {
  const run = (directive: string): string => quorumScript()(parseDataFile(`${directive}\n----\n`)[0] as Block);

  it('print a bar per voter in id order, whose length is the number of voters behind it', () => {
    expect(run('committed cfg=(16,1,2) idx=(7,5,_)')).to.equal(
      ['       idx', 'x>       5    (id=1)', '?        0    (id=2)', 'xx>      7    (id=10)', '5'].join('\n'),
    );
  });

  it('commit everything when there are no voters', () => {
    expect(run('committed')).to.equal('<empty majority quorum>∞');
    expect(run('committed cfgj=zero')).to.equal('<empty majority quorum>∞');
  });

  it('require a majority in both halves of a joint configuration', () => {
    expect(run('committed cfg=(1,2) cfgj=(2,3) idx=(9,8,_)').split('\n').at(-1)).to.equal('0');
    expect(run('vote cfg=(1,2) cfgj=(2,3) votes=(y,y,n)')).to.equal('VoteLost');
    expect(run('vote cfg=(1,2) cfgj=(2,3) votes=(y,y,_)')).to.equal('VotePending');
    expect(run('vote cfg=(1,2) cfgj=(2,3) votes=(y,y,y)')).to.equal('VoteWon');
  });

  it('print an error if the number of values differs from the number of voters', () => {
    expect(run('committed cfg=(3,1) idx=(5)')).to.equal(
      'error: mismatched input (explicit or _) for voters map[1:{} 3:{}]: [5]',
    );
    expect(run('vote cfg=(1) votes=(y,n,_)')).to.equal(
      'error: mismatched input (explicit or _) for voters map[1:{}]: [2 1 0]',
    );
  });

  it('throw for index 0 and for a vote other than y, n or _', () => {
    expect(() => run('committed cfg=(1) idx=(0)')).to.throw('an idx is at least 1, or _');
    expect(() => run('vote cfg=(1) votes=(x)')).to.throw('unknown vote "x"');
  });
});
