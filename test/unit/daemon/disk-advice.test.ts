import { expect } from 'chai';
import { diskAdvice, explain } from '../../../src/daemon/exit.ts';

describe('advice on a disk error', () => {
  const ofLevelDb = (text: string): Error =>
    new Error('Database failed to open', { cause: new Error(`IO error: /data/db/000003.log: ${text}`) });

  for (const [error, cause, cure] of [
    [ofLevelDb('No space left on device'), 'the disk is full (ENOSPC)', 'free some space'],
    [
      Object.assign(new Error('write failed'), { code: 'EDQUOT', syscall: 'write' }),
      'the disk quota is used up (EDQUOT)',
      'free some space',
    ],
    [ofLevelDb('Input/output error'), 'the disk is failing (EIO)', 'seqctl member config'],
    [ofLevelDb('Read-only file system'), 'read-only (EROFS)', 'mount it writable'],
  ] as const) {
    it(`explain prints '${cause}' and a remedy`, () => {
      expect(explain(error, { debug: false }))
        .to.include(cause)
        .and.include(cure)
        .and.not.include('bug');
    });
  }

  it('advises a single node to restore a snapshot, because it cannot be replaced', () => {
    for (const text of ['Input/output error', 'Read-only file system'])
      expect(explain(ofLevelDb(text), { debug: false, isSingleNode: true }))
        .to.include('snapshot restore')
        .and.not.include('member');
  });

  it('explain shows a permission error that is only a cause, and does not call it a bug', () => {
    expect(explain(ofLevelDb('Permission denied'), { debug: false })).to.match(/000003.log: Permission denied$/);
  });

  it('explain names a busy file, and does not call it a bug', () => {
    const cause = Object.assign(new Error('IO error: CURRENT: Sharing violation.\r\n'), { code: 'LEVEL_IO_ERROR' });
    expect(explain(new Error('failed to open', { cause }), { debug: false })).to.match(/CURRENT: Sharing violation.$/);
  });

  it('diskAdvice returns undefined for a permission error', () => {
    expect(diskAdvice(ofLevelDb('Permission denied'))).to.equal(undefined);
  });
});
