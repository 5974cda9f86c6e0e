import { mkdirSync, readFileSync, renameSync, rmSync, writeFileSync } from 'node:fs';
import { expect } from 'chai';
import { findIdentity } from '../../src/store/storage/data-dir.ts';
import { ServedNode } from '../harness/cluster/served-node.ts';
import { pause } from '../harness/until.ts';
import { violation } from '../harness/violation.ts';
import { Machines } from './machines.ts';

/** This is longer than a single founder would need to bootstrap a new cluster and serve from it. */
const WATCH_MS = 5_000;
const SERVE_LIMIT_MS = 90_000;

describe('a machine whose disk is emptied or recovered', function () {
  this.timeout(600_000);
  let machines: Machines;
  let highest: bigint;

  beforeEach(async () => {
    machines = await Machines.prepare();
    highest = 0n;
  });
  afterEach(() => machines.dispose());

  const HISTORIES: Record<string, readonly (() => Promise<void>)[]> = {
    'a new cluster': [() => create(1, 2, 3)],
    'an adopted node': [adopt],
    'an adopted node grown to three': [adopt, () => grow(2, 3)],
    'a sole founder grown to three': [() => create(1), () => grow(2, 3)],
    'three machines grown to five': [() => create(1, 2, 3), () => grow(4, 5)],
    // The second restore uses the config that was updated for the first restore.
    'a restored cluster': [() => create(1), () => restore('a'.repeat(32)), () => restore('b'.repeat(32))],
    'three restored machines': [() => create(1, 2, 3), () => restore('a'.repeat(32))],
    'a cluster after a forced recovery': [() => create(1), recover],
  };

  for (const [history, steps] of Object.entries(HISTORIES))
    it(`repeats no number at any Redis port of ${history}`, async () => {
      for (const step of steps) {
        await step();
        await checkNumbers();
      }
      const all = [...machines.running.keys()];
      for (const machine of all) {
        const [data, unmounted] = [machines.path(`${machine}/data`), machines.path('unmounted')];
        await machines.kill(machine);
        renameSync(data, unmounted);
        mkdirSync(data);
        const node = await machines.start(machine);
        await checkNumbers({ except: machine, forMs: WATCH_MS });
        expect(node.stderr, `machine ${machine} bootstrapped`).not.to.include('"event":"initialised"');
        await machines.kill(machine);
        rmSync(data, { recursive: true });
        renameSync(unmounted, data);
        await machines.start(machine);
        await checkNumbers();
      }
    });

  it('refuses a forced recovery beside members that joined later', async () => {
    await adopt();
    await grow(2, 3);
    const outcome = await recover().catch((error: unknown) => error);
    expect(String(outcome)).to.include('other stores of the cluster are running');
    await machines.start(1);
    await checkNumbers();
  });

  /** Calls every machine for at least `forMs`, and until all but `except` have returned a number. */
  async function checkNumbers({ except = 0, forMs = 0 } = {}): Promise<void> {
    const silent = new Set([...machines.running.keys()].filter((machine) => machine !== except));
    const startMs = performance.now();
    while (silent.size > 0 || performance.now() - startMs < forMs) {
      expect(performance.now() - startMs, `no number from ${[...silent].join()}`).to.be.below(SERVE_LIMIT_MS);
      for (const machine of machines.running.keys()) {
        const seq = await machines.increment(machine);
        if (seq === undefined) continue;
        expect(seq > highest, violation(`machine ${machine} returned ${seq} after ${highest}`)).to.equal(true);
        highest = seq;
        silent.delete(machine);
      }
      await pause(100);
    }
  }

  async function create(...founders: number[]): Promise<void> {
    await machines.init(founders);
    await Promise.all(founders.map((machine) => machines.start(machine)));
  }

  async function adopt(): Promise<void> {
    machines.running.set(1, new ServedNode(['serve', '--data', machines.path('1/data'), '--port', `${machines.port}`]));
    await checkNumbers();
    await machines.kill(1);
    await machines.init([1], '--adopt', await clusterId());
    await machines.start(1);
  }

  async function grow(...added: number[]): Promise<void> {
    for (const machine of added) await machines.add(machine);
  }

  async function restore(newId: string): Promise<void> {
    const [oldId, snapshot, restored] = [await clusterId(), machines.path(`${newId}.snap`), machines.path(newId)];
    const all = [...machines.running.keys()];
    await machines.seqctl(`snapshot save ${snapshot}`);
    for (const machine of all) {
      await machines.kill(machine);
      rmSync(machines.path(`${machine}/data`), { recursive: true });
      mkdirSync(machines.path(`${machine}/data`));
      for (const file of [machines.path(`${machine}/store.yaml`), machines.path(`${machine}/alloc.yaml`)])
        writeFileSync(file, readFileSync(file, 'utf8').replace(oldId, newId));
    }
    const target = `--config ${machines.path('1/store.yaml')} --data-dir ${restored}`;
    await machines.offline(`snapshot restore ${snapshot} ${target} --bump auto --confirm ${newId}`);
    for (const machine of all)
      renameSync(`${restored}/store-${machine}`, machines.path(`${machine}/data/store-${machine}`));
    await Promise.all(all.map((machine) => machines.start(machine)));
  }

  async function recover(): Promise<void> {
    await machines.kill(1);
    const target = `--config ${machines.path('1/store.yaml')} --confirm ${await clusterId()}`;
    await machines.offline(`store recover --force-new-cluster ${target}`);
    await machines.start(1);
  }

  async function clusterId(): Promise<string> {
    return (await findIdentity(machines.path('1/data/store-1')))!.clusterId;
  }
});
