import { expect } from 'chai';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { times } from '../harness/feed/scene.ts';
import { Program } from '../harness/processes/program.ts';
import type { Command } from '../harness/processes/run.ts';
import { projectRoot } from '../harness/project-root.ts';
import { BEFORE_PIPELINES, buildGoProgram, buildPythonProgram } from '../harness/releases/library-programs.ts';
import { releasedProgram, RELEASES, sourceOf } from '../harness/releases/released.ts';
import { skip } from '../harness/skip.ts';
import { scaled } from '../harness/slowdown.ts';
import { until } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const LIMIT_MS = 600_000;
/** Outlasts an outage, and the write timeout after it. */
const PATIENT_MS = scaled(60_000);
const INBOX_COUNT = 64;
const UIDS_PER_SECTION = 100;
/** Each program makes this many calls before a fault, and again after it. */
const CALL_COUNT = 5_000;
const storeConfig = {
  geometry: { firstUid: 0, lastUid: INBOX_COUNT * UIDS_PER_SECTION - 1, uidsPerSection: UIDS_PER_SECTION },
};

const FAULTS = [
  {
    name: 'a graceful restart of the active node',
    layout: { small: true },
    mayLeaveGaps: false,
    cause: async (cluster: TestCluster) => {
      const active = await cluster.active();
      expect(await cluster.stop(active)).to.equal(0);
      await cluster.start(active);
    },
  },
  {
    name: 'a crash of the active node',
    layout: { small: true },
    mayLeaveGaps: true,
    cause: async (cluster: TestCluster) => cluster.kill(await cluster.active()),
  },
  {
    name: 'the death of one owner of three',
    layout: { stores: 1, allocs: 3, gateways: 1, extraPorts: ['redisListen'] as const },
    mayLeaveGaps: true,
    cause: (cluster: TestCluster) => cluster.kill('alloc-2'),
  },
];

interface Report {
  readonly FailedCount: number;
  readonly Inboxes: readonly Record<'Stored' | 'Written' | 'Received' | 'Taken', readonly number[]>[];
}

/**
 * Each language's program gets SEQSVR_NODES and UIDS. For each uid, three callers write without a pause, a fourth takes
 * numbers from the following uid, and a device polls a feed without early rows. The program answers each line with its
 * count of calls. After the line `end`, it waits until the devices have passed all writes, and prints a `Report`.
 */
describe(`256 callers that share batches, beside the library of ${BEFORE_PIPELINES} (long)`, function () {
  this.timeout(LIMIT_MS).slow(LIMIT_MS);
  let scratch: string;

  before(() => void (scratch = temporaryFolder({ isInProject: true })));

  for (const [name, build] of Object.entries({ Go: buildGoProgram, asyncio: buildPythonProgram }))
    for (const { layout, mayLeaveGaps, cause, ...fault } of FAULTS)
      it(`repeat no number, miss no record and fail no more calls in ${name} after ${fault.name}`, async function () {
        const release = RELEASES.find(({ version }) => version === BEFORE_PIPELINES)!;
        const released = (await releasedProgram(sourceOf(release))) ?? skip(this, 'this clone has no history');
        const commands = [];
        for (const checkout of [projectRoot, released.root])
          commands.push(await build('traffic', { checkout, folder: scratch }));
        const [own, earlier] = await runThrough(await TestCluster.start({ ...layout, storeConfig }), commands, cause);
        console.log(`      failed calls: ${own!.FailedCount}, and ${earlier!.FailedCount} with ${BEFORE_PIPELINES}`);
        for (const { Stored, Written, Received, Taken } of own!.Inboxes) {
          const received = new Set(Received);
          expect(
            Written.filter((seq) => !received.has(seq)),
            violation('a device missed a record'),
          ).to.deep.equal([]);
          for (const numbers of [Stored, Taken]) {
            expect(new Set(numbers).size, violation('a number was repeated')).to.equal(numbers.length);
            if (!mayLeaveGaps) expect(Math.max(...numbers), 'the highest number').to.equal(numbers.length);
          }
        }
        expect(own!.FailedCount, 'failed calls').to.be.at.most(earlier!.FailedCount);
      });
});

/** Runs the programs at the same time, so that they meet the same fault. Each has its own uids in every section. */
async function runThrough(
  cluster: TestCluster,
  commands: readonly Command[],
  cause: (cluster: TestCluster) => Promise<void>,
): Promise<Report[]> {
  const nodes = cluster.gatewayNames.length > 0 ? cluster.gatewayNames : cluster.allocNames;
  const programs = commands.map(
    (command, at) =>
      // The callers take all CPU time that they can get, and must not starve the servers of their leases.
      new Program(['nice', ...command], {
        SEQSVR_NODES: nodes.map((node) => cluster.addressOf(node, 'redisListen')).join(),
        UIDS: times(INBOX_COUNT, (section) => section * UIDS_PER_SECTION + 2 * at).join(),
      }),
  );
  try {
    await Promise.all(programs.map(untilBusy));
    await cause(cluster);
    await Promise.all(programs.map(untilBusy));
    return await Promise.all(programs.map(async (program) => JSON.parse(await ask(program, 'end')) as Report));
  } finally {
    await Promise.all(programs.map((program) => program.kill()));
    await cluster.dispose();
  }
}

async function untilBusy(program: Program): Promise<void> {
  const wanted = Number(await ask(program, 'count')) + CALL_COUNT;
  await until('the callers go on', PATIENT_MS, async () => Number(await ask(program, 'count')) >= wanted || undefined);
}

function ask(program: Program, line: string): Promise<string> {
  program.write(line);
  return program.read(PATIENT_MS);
}
