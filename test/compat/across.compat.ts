import { writeFileSync } from 'node:fs';
import { expect } from 'chai';
import * as currentClient from '../../src/client/client.ts';
import { checkHistory } from '../../src/verify/check-history.ts';
import type { Shape } from '../harness/interfaces/json-shapes.ts';
import { TestCluster } from '../harness/cluster/cluster.ts';
import { History } from '../harness/history/history.ts';
import { PROGRAM } from '../harness/cluster/node-process.ts';
import { freePorts } from '../harness/ports.ts';
import { pause } from '../harness/until.ts';
import { failedOf } from '../harness/history/history-figures.ts';
import { CallLoad, CONTENDED } from '../harness/load/call-load.ts';
import { projectRoot } from '../harness/project-root.ts';
import { markViolations } from '../harness/violation.ts';
import { CHANGES, differences, READS, type Step } from './commands.ts';
import { figure } from '../harness/figure.ts';
import { clientOf, describePreviousRelease, type Released, releasedOrSkip } from '../harness/releases/released.ts';
import { Seqctl } from '../harness/releases/seqctl.ts';
import { loadVersion } from '../harness/releases/version.ts';

const SECTIONS = 12;
const UIDS_PER_SECTION = 100;
const GEOMETRY = { firstUid: 0, lastUid: SECTIONS * UIDS_PER_SECTION - 1, uidsPerSection: UIDS_PER_SECTION };
const LOAD_MS = 4_000;
/** In section 0. No other case uses it. */
const READER_UID = 77;
const STABLE_LIMIT_MS = 30_000;

type ClientModule = typeof currentClient;

/** A cluster of one version, and what of the other version is tried on it. */
interface Side {
  readonly program: string;
  readonly client: ClientModule;
  readonly foreign: Seqctl;
  readonly own: Seqctl;
}

for (const isReleased of [false, true]) {
  const [nodes, tools] = isReleased ? ['the released program', 'this one'] : ['this program', 'the released one'];
  describePreviousRelease(`nodes of ${nodes} with clients and tools of ${tools}`, function (release) {
    this.timeout(120_000);
    let released: Released;
    let side: Side;
    let shapes: Readonly<Record<string, Shape>>;
    let cluster: TestCluster;
    let admin = '';
    let hasFailed = false;

    before(async function () {
      released = await releasedOrSkip(this, release);
      side = await sideOf(released, isReleased);
      ({ shapes } = await loadVersion(released.root));
      await startCluster(side.program);
    });

    async function startCluster(program: string): Promise<void> {
      cluster = await TestCluster.prepare({ program, allocs: 2, storeConfig: { geometry: GEOMETRY } });
      const [port] = await freePorts(1);
      admin = `127.0.0.1:${port}`;
      cluster.editConfig('store-1', (config) => ({ ...config, adminListen: admin }));
      writeFileSync(cluster.path('counters.csv'), 'uid,seq\n7,70\n');
      await cluster.startAll();
    }

    afterEach(function () {
      if (this.currentTest?.state !== 'failed') return;
      hasFailed = true;
      console.error(cluster.lastWords());
    });

    after(async () => {
      await cluster?.dispose({ keep: hasFailed });
    });

    if (!isReleased) {
      it('returns the stable number immediately after a planned move, below an open write', async () => {
        await using client = await side.client.SeqClient.connect({ endpoints: cluster.endpoints });
        const counter = client.uid(READER_UID);
        const stableNow = async (): Promise<bigint | undefined> => (await counter.stability()).stable;
        const first = await counter.write(() => undefined);
        await counter.stable({ after: 0n, waitMs: STABLE_LIMIT_MS });
        const open = await counter.reserve();
        const last = await counter.write(() => undefined);
        const { id: owner } = client.owner(READER_UID)!;
        await side.foreign.ok(
          `section move 0 --to ${cluster.allocNames.find((name) => name !== owner)} --yes`,
          cluster.storeEndpoints,
        );
        expect(await stableNow()).to.equal(first);
        expect(client.owner(READER_UID)?.id).not.to.equal(owner);
        await counter.settle(open.id, { seq: open.seq });
        expect(await stableNow()).to.equal(last);
      });
    }

    it('returns unique, ordered numbers while sections move', async function () {
      const history = new History();
      const uids = Array.from({ length: SECTIONS }, (_, at) => BigInt(at * UIDS_PER_SECTION));
      const workload = await CallLoad.start({
        pattern: CONTENDED,
        endpoints: cluster.endpoints,
        uids,
        history,
        clients: { first: side.client, second: side.client, third: side.client },
        seed: 22,
        strictPercent: 10,
        advancePercent: 2,
      });
      await side.foreign.ok('alloc drain alloc-1', cluster.storeEndpoints);
      await side.foreign.ok('alloc resume alloc-1', cluster.storeEndpoints);
      await pause(LOAD_MS);
      await workload.close();
      const failed = failedOf(history.operations);
      const { violations } = checkHistory(history.operations);
      figure(this, `${failed.length} of ${history.operations.length} calls failed, ${violations.length} violations`);
      expect(failed).to.deep.equal([]);
      expect(violations.length, markViolations(violations)).to.equal(0);
    });

    it('reports errors to a client with the same codes', async () => {
      const client = await side.client.SeqClient.connect({ endpoints: cluster.endpoints });
      const codeOf = (call: Promise<unknown>): Promise<unknown> =>
        call.then(String, (error: { readonly code: unknown }) => error.code);
      try {
        expect(await codeOf(client.next(GEOMETRY.lastUid + 1))).to.equal('INVALID_ARGUMENT');
        expect(await codeOf(client.advance(5, 2n ** 63n - 1n))).to.equal('INVALID_ARGUMENT');
        expect(await codeOf(client.nextRange(5, 0))).to.equal('INVALID_ARGUMENT');
      } finally {
        await client.close();
      }
    });

    it('returns matching results to both versions of seqctl for every read-only command', async function () {
      const problems: string[] = [];
      for (const step of READS) {
        const [own, foreign] = [await run(side.own, step), await run(side.foreign, step)];
        problems.push(...differences(step, { own, foreign, shapes }));
      }
      figure(this, `${READS.length} commands, ${problems.length} differences`);
      expect(problems).to.deep.equal([]);
    });

    it("executes every mutating command of the other version's seqctl", async function () {
      if (!isReleased) {
        // The released seqctl can save only the levels that it knows, so the cluster must be an upgraded one.
        await cluster.dispose();
        await startCluster(released.main);
        await cluster.stopAll();
        for (const name of [...cluster.storeNames, ...cluster.allocNames]) cluster.useProgram(name, PROGRAM);
        await cluster.startAll();
      }
      const problems: string[] = [];
      for (const step of CHANGES)
        problems.push(...differences(step, { foreign: await run(side.foreign, step), shapes }));
      figure(this, `${CHANGES.length} commands, ${problems.length} differences`);
      expect(problems).to.deep.equal([]);
      // Whoever saves it, the file has the whole state, which the program of the nodes can read.
      expect((await side.own.ok(`snapshot verify ${cluster.path('t.snap')}`))['verdict']).to.equal('OK');
      expect((await side.foreign.ok(`snapshot verify ${cluster.path('t.snap')}`))['verdict']).to.equal('OK');
    });

    function run(seqctl: Seqctl, { line, isLocal }: Step) {
      const args = line.replaceAll('FOLDER', cluster.path('.')).replaceAll('ADMIN', admin).split(' ');
      return seqctl.run(args, isLocal === true ? undefined : cluster.storeEndpoints);
    }
  });
}

async function sideOf(released: Released, isReleased: boolean): Promise<Side> {
  const [old, current] = [await Seqctl.of(released.root), await Seqctl.of(projectRoot)];
  if (isReleased) return { program: released.main, client: currentClient, foreign: current, own: old };
  return { program: PROGRAM, client: await clientOf(released), foreign: old, own: current };
}
