import { expect } from 'chai';
import { parseEnableFlags, reportOf, reportText } from '../../../../src/cli/keys/command.ts';

describe('seqctl keys', () => {
  it('accepts --slots and --bump within their ranges, and rejects other values', () => {
    expect(parseEnableFlags({})).to.deep.equal({ slotCount: 0, bump: 0n });
    expect(parseEnableFlags({ slots: '2147483648', bump: '9007199254740993' })).to.deep.equal({
      slotCount: 2 ** 31,
      bump: 2n ** 53n + 1n,
    });
    for (const slots of ['0', '-1', '1e6', '2147483649'])
      expect(() => parseEnableFlags({ slots })).to.throw('--slots must be');
    for (const bump of ['0', 'auto', String(2n ** 62n + 1n)])
      expect(() => parseEnableFlags({ bump })).to.throw('--bump must be');
  });

  it('suggests the next step for a set that serves no keys', () => {
    const retired = { sections: [], slotCount: 16, slotsPerSection: 16, isRetired: true };
    expect(reportText(reportOf(undefined, { set: '', isHome: true }))).to.include('seqctl keys enable');
    expect(reportText(reportOf(undefined, { set: 'main', isHome: false }))).to.include('home set main');
    expect(reportText(reportOf(retired, { set: '', isHome: true }))).to.include('seqctl set add');
  });
});
