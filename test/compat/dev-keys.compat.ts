import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.js';
import { openDevCluster } from '../cli/cluster.js';
import { PROGRAM } from '../jepsen/node-process.js';
import { until } from '../jepsen/until.js';
import { errorOf } from '../unit/rpc/fixture.js';
import { releasedOrSkip } from './released.js';

describe('a dev cluster that the released program created', function () {
  this.timeout(120_000);
  let folder: string;
  before(() => {
    folder = mkdtempSync(join(tmpdir(), 'seqsvr-compat-dev-'));
  });
  after(() => rmSync(folder, { recursive: true, force: true, maxRetries: 5 }));

  it('gets key slots once its cluster level has risen', async function () {
    const released = await releasedOrSkip(this);
    const flags = ['--stores', '1', '--allocs', '1'];
    await (await openDevCluster(folder, { program: released.main, flags })).stop();
    const cluster = await openDevCluster(folder, { flags });
    try {
      await using client = await SeqClient.connect({ endpoints: [cluster.address], timeoutMs: 20_000 });
      const counter = client.key('invoice-2026');
      expect((await errorOf(counter.next())).message).to.include('seqctl keys enable');
      await promisify(execFile)(process.execPath, [PROGRAM, 'cluster', 'level', 'raise', '--yes', '--endpoints', cluster.address]);
      expect(await until('the first number of a key', 20_000, () => counter.next())).to.equal(1n);
    } finally {
      await cluster.stop();
    }
  });
});
