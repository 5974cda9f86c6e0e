import { execFileSync } from 'node:child_process';
import { expect } from 'chai';

describe('the client in a CommonJS program', () => {
  for (const { door, name } of [
    { door: 'seqsvr', name: 'SeqClient' },
    { door: 'seqsvr/client', name: 'SeqClient' },
    { door: 'seqsvr/testing', name: 'MemorySeqServer' },
  ]) {
    // Node refuses to require() a module that awaits at its top, or loads one that does.
    it(`loads with require('${door}')`, () => {
      const out = execFileSync(process.execPath, ['-p', `typeof require('${door}').${name}`], { encoding: 'utf8' });
      expect(out).to.equal('function\n');
    });
  }
});
