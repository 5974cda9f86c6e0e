import { expect } from 'chai';
import { FileLimit } from '../../../../src/rpc/server/file-limit.ts';

const CROWD = 12_288;

describe('FileLimit', () => {
  /** Crowds one port after another, and returns the connections that each has accepted. */
  function crowd(files: FileLimit, portCount: number): number[] {
    files.refresh();
    return Array.from({ length: portCount }, () => {
      let heldCount = 0;
      for (; heldCount < CROWD && files.hasRoom(heldCount); heldCount++) files.openCount += 1;
      return heldCount;
    });
  }

  it('leaves descriptors for files and for the last port when all ports are crowded', () => {
    expect(crowd(new FileLimit(() => 1_024), 7)).to.deep.equal([844, 49, 8, 8, 8, 8, 8]);
    expect(crowd(new FileLimit(() => 128), 2)).to.deep.equal([61, 8]);
  });

  it('restricts no port if the limit is high or unknown', () => {
    for (const limit of [65_536, Number.POSITIVE_INFINITY, undefined])
      expect(crowd(new FileLimit(() => limit), 4)).to.deep.equal([CROWD, CROWD, CROWD, CROWD]);
  });

  it('keeps a limit that becomes unreadable, and follows one that is raised', () => {
    let limit: number | undefined = 1_024;
    const files = new FileLimit(() => limit);
    const [heldCount = 0] = crowd(files, 1);
    limit = undefined;
    expect(files.hasRoom(heldCount)).to.equal(false);
    limit = 2_048;
    expect(files.hasRoom(heldCount)).to.equal(true);
  });
});
