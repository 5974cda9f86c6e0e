import { expect } from 'chai';
import { selectionOf } from '../selection.ts';

const TITLES = ['Flask polls', 'Flask (long) vanishes', 'Flask has 2,000 streams', 'Go polls', 'Go is long'];

describe('the selection of cases', () => {
  const selected = (options: Parameters<typeof selectionOf>[0]) => TITLES.filter((it) => selectionOf(options).test(it));

  it('keeps every case by default', () => {
    expect(selected({})).to.deep.equal(TITLES);
  });

  it('leaves out the cases with any of the excepted texts, and takes brackets literally', () => {
    expect(selected({ except: ['(long)', 'polls'] })).to.deep.equal(['Flask has 2,000 streams', 'Go is long']);
  });

  it('combines a required text with exceptions, wherever they stand in the title', () => {
    expect(selected({ only: 'Flask', except: ['vanishes', '2,000'] })).to.deep.equal(['Flask polls']);
    expect(selected({ only: 'polls', except: ['Flask'] })).to.deep.equal(['Go polls']);
  });
});
