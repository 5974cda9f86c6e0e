import { spawnSync } from 'node:child_process';
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { type NotedAlloc, ProcessNote } from '../../../src/daemon/process-note.ts';
import { parseAllocId, parseIncarnation } from '../../../src/model/ids.ts';
import { skip } from '../../harness/skip.ts';
import { temporaryFolder } from '../../harness/temporary-folder.ts';

const ALLOC: NotedAlloc = {
  allocId: parseAllocId('alloc-1'),
  incarnation: parseIncarnation('1'.repeat(32)),
  clusterId: 'a'.repeat(32),
  stores: ['127.0.0.1:7071'],
  tls: { ca: '/ca', cert: '/cert', key: '/key' },
};
const PID = /(?<="pid":)\d+/;
/** Each edit is made to the note of a dead process. */
const DOUBTS: readonly (readonly [string, from: RegExp, to: string])[] = [
  ['a live process', PID, String(process.ppid)],
  ["the reader's own pid", PID, String(process.pid)],
  ['a process group', PID, '-$&'],
  ['a pid out of range', PID, '1e20'],
  ['another boot', /(?<="pidScope":")\w/, 'x'],
  ['another pid namespace', /pid:\[/, '$&1'],
  ['another name', /alloc-1/, 'alloc-2'],
  ['another cluster', /a{32}/, 'b'.repeat(32)],
  ['an invalid incarnation', /1{32}/, ''],
  ['an invalid store address', /:7071/, ''],
  ['a missing end', /.$/, ''],
  ['no object', /.+/, 'null'],
];

describe('ProcessNote', () => {
  let folder: string;
  let note: ProcessNote;
  const edit = (from: RegExp, to: string): void => {
    const file = join(folder, 'alloc-1.note');
    writeFileSync(file, readFileSync(file, 'utf8').replace(from, to));
  };

  before(function () {
    if (process.platform !== 'linux') skip(this, 'a proof of death needs Linux');
  });
  beforeEach(() => {
    folder = temporaryFolder();
    note = new ProcessNote({ folder, name: 'alloc-1' });
    note.write(ALLOC);
    edit(PID, String(spawnSync('true').pid));
  });

  // Checks rule 27.
  it('proves the death of a process that has exited, until it is removed', () => {
    expect([note.provenDead(), note.provenDead(ALLOC.clusterId)]).to.deep.equal([ALLOC, ALLOC]);
    note.remove();
    expect(note.provenDead()).to.equal(undefined);
  });

  for (const [title, from, to] of DOUBTS) {
    it(`proves nothing with ${title}`, () => {
      edit(from, to);
      expect(note.provenDead(ALLOC.clusterId)).to.equal(undefined);
    });
  }

  // Checks rule 27.
  it('proves nothing about a process that may not be signalled', () => {
    const kill = process.kill.bind(process);
    process.kill = () => {
      throw Object.assign(new Error('kill EPERM'), { code: 'EPERM' });
    };
    try {
      expect(note.provenDead()).to.equal(undefined);
    } finally {
      process.kill = kill;
    }
  });

  it('throws only once if the same content cannot be written', () => {
    rmSync(folder, { recursive: true });
    const write = (): void => note.write({ ...ALLOC, stores: [] });
    expect(write).to.throw('ENOENT');
    expect(write).not.to.throw();
  });
});
