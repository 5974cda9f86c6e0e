import { mkdirSync, mkdtempSync, readdirSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect } from 'chai';
import { systemRandom } from '../../../src/base/random.js';
import { singleNodeConfig } from '../../../src/cli/serve-config.js';
import { RefusedError } from '../../../src/daemon/exit.js';
import { openDataDir } from '../../../src/store/storage/data-dir.js';

describe('singleNodeConfig with --require-data', () => {
  let root: string;
  beforeEach(() => {
    root = mkdtempSync(join(tmpdir(), 'seqsvr-serve-config-'));
  });
  afterEach(() => rmSync(root, { recursive: true }));

  function outcome(): Promise<unknown> {
    const flags = { data: join(root, 'data'), host: '127.0.0.1', port: 7070, insecure: false, tls: {} };
    return singleNodeConfig({ ...flags, requireData: true }).catch((error: unknown) => error);
  }

  for (const left of ['.', 'data', 'data/lost+found', 'data/store-1', 'data/store-1/db', 'data/alloc-1'])
    it(`refuses and creates nothing if only '${left}' exists`, async () => {
      mkdirSync(join(root, left), { recursive: true });
      const before = readdirSync(root, { recursive: true });
      expect(await outcome()).to.be.instanceOf(RefusedError);
      expect(readdirSync(root, { recursive: true })).to.deep.equal(before);
    });

  it('accepts a store only once its creation is complete', async () => {
    const identity = { clusterId: 'a'.repeat(32), nodeId: 1, random: systemRandom };
    const store = await openDataDir(join(root, 'data/store-1'), identity);
    expect(await outcome()).to.be.instanceOf(RefusedError);
    await store.ready();
    expect(await outcome()).to.include({ isNew: false });
  });
});
