import { join } from 'node:path';
import { expect } from 'chai';
import * as currentClient from '../../src/client/client.ts';
import { startDevCluster } from '../harness/cluster/dev-cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { figure } from '../harness/figure.ts';
import {
  clientOf,
  describeEachRelease,
  hasKeys,
  PREVIOUS_RELEASE,
  type Released,
  releasedOrSkip,
} from '../harness/releases/released.ts';
import { expectSeq } from '../harness/expect-seq.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const UIDS = [0n, 42n, 4_294_967_295n];
const CALLS = 20;

describeEachRelease('the data folder of the dev cluster', function (release) {
  this.timeout(120_000);
  let released: Released;
  let parent: string;

  before(async function () {
    released = await releasedOrSkip(this, release);
    parent = temporaryFolder();
  });

  it('opens in this version, and no counter jumps', async function () {
    const numbers: (readonly bigint[])[] = [];
    const rollback = release === PREVIOUS_RELEASE ? [released.main] : [];
    for (const program of [released.main, PROGRAM, ...rollback]) {
      const { SeqClient } = program === PROGRAM ? currentClient : await clientOf(released);
      const cluster = await startDevCluster({
        folder: join(parent, 'data'),
        program,
        flags: ['--stores', '1', '--allocs', '2'],
      });
      try {
        await using client = await SeqClient.connect({ endpoints: [cluster.address], timeoutMs: 20_000 });
        const keys = hasKeys(release) ? [client.key('invoice-2026')] : [];
        for (let call = 0; call < CALLS; call += 1)
          numbers.push(await Promise.all([...UIDS.map((uid) => client.next(uid)), ...keys.map((key) => key.next())]));
      } finally {
        await cluster.stop();
      }
    }
    const first = numbers[0]!;
    expectSeq(
      numbers.flat(),
      numbers.flatMap((_, call) => first.map((seq) => seq + BigInt(call))),
    );
    figure(this, `${first.length} counters over ${numbers.length / CALLS} starts, 0 jumps`);
  });

  if (hasKeys(release)) return;

  it('enables keys automatically', async () => {
    const folder = join(parent, 'keys');
    const flags = ['--stores', '1', '--allocs', '1'];
    await (await startDevCluster({ folder, program: released.main, flags })).stop();
    const cluster = await startDevCluster({ folder, flags });
    try {
      await using client = await currentClient.SeqClient.connect({ endpoints: [cluster.address], timeoutMs: 20_000 });
      expect(await client.key('invoice-2026').next()).to.equal(1n);
    } finally {
      await cluster.stop();
    }
  });
});
