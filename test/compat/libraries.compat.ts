import { once } from 'node:events';
import { type AddressInfo, createServer } from 'node:net';
import { join } from 'node:path';
import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { splitAddress } from '../../src/model/address.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { type Command, run } from '../harness/processes/run.ts';
import { need } from '../harness/processes/tools.ts';
import { projectRoot } from '../harness/project-root.ts';
import { describePreviousRelease, type Release, type Released, releasedOrSkip } from '../harness/releases/released.ts';
import { scaled } from '../harness/slowdown.ts';
import { pause } from '../harness/until.ts';
import { expectOnlyIntended } from './breaks.ts';
import { LANGUAGES } from './programs/languages.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

/** Two builds with their downloads, and the runs. */
const CASE_LIMIT_MS = 1_200_000;
/** A program waits for one write timeout, and up to 30 s for its library to stop resending. */
const RUN_LIMIT_MS = 300_000;
const UIDS_PER_RUN = 10;

describePreviousRelease('a program written for the released libraries', defineSuite);

function defineSuite(this: Mocha.Suite, release: Release): void {
  this.timeout(CASE_LIMIT_MS);
  const brokenPort = createServer((socket) => socket.destroy());
  let released: Released;
  let folder: string;
  let oldServer: TestCluster;
  let newServer: TestCluster;
  let lastUid = 0;

  before(async function () {
    released = await releasedOrSkip(this, release);
    folder = temporaryFolder();
    await once(brokenPort.listen(0, '127.0.0.1'), 'listening');
    const start = (program: string) =>
      TestCluster.start({ stores: 1, allocs: 1, extraPorts: ['redisListen'], program });
    oldServer = await start(released.main);
    newServer = await start(PROGRAM);
  });
  after(async () => {
    brokenPort.close();
    await Promise.all([oldServer?.dispose(), newServer?.dispose()]);
  });

  for (const { name, tool, startMs = 0, build } of LANGUAGES) {
    it(`in ${name} builds and runs with either library and the other version's server`, async function () {
      need(this, tool);
      const withOld = await build(released.root, join(folder, `${name}-released`));
      const withNew = await build(projectRoot, join(folder, `${name}-current`));
      const pairs = [
        ['released library, current server', withOld, newServer],
        ['current library, current server', withNew, newServer],
        ['current library, released server', withNew, oldServer],
      ] as const;
      const problems: string[] = [];
      const refusals = new Set<string>();
      for (const at of withOld.keys()) {
        await Promise.all(
          pairs.map(async ([pair, programs, server], place) => {
            const program = programs[at]!;
            // If they started together, their first calls could time out, and the programs expect no resend.
            await pause(place * scaled(startMs));
            const output = await outputOf(program.command, server);
            if (server === oldServer && output.includes('this library needs nodes of'))
              refusals.add('the current library refuses the released server');
            else if (output !== 'passed\n') problems.push(`${program.name}, ${pair}: ${output}`);
          }),
        );
      }
      expect(problems, problems.join('\n')).to.deep.equal([]);
      expectOnlyIntended('libraries', [...refusals]);
    });
  }

  /** Runs a program on unused counters. Returns what it printed, or how it failed. */
  function outputOf(program: Command, server: TestCluster): Promise<string> {
    const { port } = splitAddress(server.addressOf('alloc-1', 'redisListen'));
    lastUid += UIDS_PER_RUN;
    const args = [port, (brokenPort.address() as AddressInfo).port, lastUid].map(String);
    return run([...program, ...args], { limitMs: RUN_LIMIT_MS }).catch(messageOf);
  }
}
