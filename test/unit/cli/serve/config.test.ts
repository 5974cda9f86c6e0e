import { mkdirSync, readdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { expect } from 'chai';
import { systemRandom } from '../../../../src/base/random.ts';
import { type ServeFlags, singleNodeConfig } from '../../../../src/cli/serve/config.ts';
import { RefusedError } from '../../../../src/daemon/exit.ts';
import { openDataDir } from '../../../../src/store/storage/data-dir.ts';
import { temporaryFolder } from '../../../harness/temporary-folder.ts';

describe('singleNodeConfig with --require-data', () => {
  let root: string;
  beforeEach(() => {
    root = temporaryFolder();
  });

  function outcome(): Promise<unknown> {
    const flags = { data: join(root, 'data'), host: '127.0.0.1', port: 7070, insecure: false, tls: {} };
    return singleNodeConfig({ ...flags, requireData: true, jumpRate: 10 }).catch((error: unknown) => error);
  }

  for (const left of ['.', 'data', 'data/lost+found', 'data/store-1', 'data/store-1/db', 'data/alloc-1'])
    it(`refuses and creates nothing if only '${left}' exists`, async () => {
      mkdirSync(join(root, left), { recursive: true });
      const before = readdirSync(root, { recursive: true });
      expect(await outcome()).to.be.instanceOf(RefusedError);
      expect(readdirSync(root, { recursive: true })).to.deep.equal(before);
    });

  it('leaves it to the store to refuse a used directory without a cluster', async () => {
    const identity = { clusterId: 'a'.repeat(32), nodeId: 1, random: systemRandom };
    await openDataDir(join(root, 'data/store-1'), identity);
    expect(await outcome())
      .to.have.property('whenEmpty')
      .instanceOf(RefusedError);
  });
});

describe('singleNodeConfig', () => {
  let data: string;
  beforeEach(() => {
    data = temporaryFolder();
  });

  const configOf = (flags: Partial<ServeFlags> = {}) =>
    singleNodeConfig({
      data,
      host: '127.0.0.1',
      port: 7070,
      insecure: false,
      requireData: false,
      jumpRate: 10,
      tls: {},
      ...flags,
    });

  it('moves only the port that is chosen', async () => {
    const { gateway, store } = await configOf({ redisPort: '6379' });
    const addresses = [gateway.listen, gateway.redisListen, gateway.adminListen, gateway.httpListen, store.listen];
    expect(addresses).to.deep.equal([7070, 6379, 7079, 7080, 7071].map((port) => `127.0.0.1:${port}`));
  });

  for (const [flags, message] of [
    [{ redisPort: '7080' }, '--redis-port and --http-port must differ, but both are 7080'],
    [{ adminPort: '7070' }, '--port and --admin-port must differ'],
    [{ httpPort: '65536' }, '--http-port must be a whole number in [0, 65535], got 65536'],
    [{ httpPort: 'web' }, "--http-port must be a whole number, got 'web'"],
  ] as const)
    it(`rejects ${JSON.stringify(flags)}`, async () => expect(await configOf(flags).catch(String)).to.include(message));

  it('starts empty beside a backup folder only if that holds no snapshot', async () => {
    mkdirSync(join(data, 'backup'));
    expect(await configOf()).to.include({ whenEmpty: 'wait' });
    writeFileSync(join(data, 'backup/old.snap'), '');
    expect(await configOf().catch(String)).to.include('it is not empty');
  });
});
