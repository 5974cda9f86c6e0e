import type { SeededRandom } from '../../harness/seeded-random.ts';
import { pause, until } from '../../harness/until.ts';
import { LEASE_MS, type World } from '../world.ts';
import type { Nemesis } from './nemesis.ts';

const REMOVED_WITHIN_MS = 30_000;

/** Adds a store, removes one, or replaces one with a new machine. The number of stores stays between three and five. */
export const membership: Nemesis = {
  name: 'membership',
  needs: [],
  async strike(world, random) {
    const before = await votersOf(world);
    const draw = random.below(3);
    const act =
      draw === 0
        ? replaceOne
        : world.stores.length >= 5 || (draw === 1 && world.stores.length > 3)
          ? removeOne
          : addOne;
    const what = await act(world, random);
    const after = await votersOf(world);
    return { what, proof: before === after ? undefined : `voters ${before} became ${after}` };
  },
};

/** Transfers the leadership to another store, one to three times in a row. */
export const leaderTransfer: Nemesis = {
  name: 'leader-transfer',
  needs: [],
  async strike(world, random) {
    const leaders = [await world.cluster.leader()];
    for (let times = 1 + random.below(3); times > 0; times -= 1) {
      const target = random.pick(world.stores.filter((name) => name !== leaders.at(-1)));
      await world.seqctl('leader', 'transfer', target);
      leaders.push(target);
      await pause(random.below(LEASE_MS / 2));
    }
    return { what: `leader transfers ${leaders.join(' > ')}`, proof: `${leaders.length - 1} transfers answered` };
  },
};

/** Drains a running AllocSvr, and later allows it to own sections again. */
export const drain: Nemesis = {
  name: 'drain',
  needs: [],
  async strike(world, random) {
    const alloc = random.pick(world.allocs);
    const emptyMs = random.below(LEASE_MS);
    await world.seqctl('alloc', 'drain', alloc, '--reason', 'nemesis');
    const { sectionCount } = await world.cluster.allocStatus(alloc);
    await pause(emptyMs);
    await world.seqctl('alloc', 'resume', alloc);
    return {
      what: `${alloc} drained, resumed after ${emptyMs} ms`,
      proof: sectionCount === 0 ? 'it had no section' : undefined,
    };
  },
};

async function addOne(world: World): Promise<string> {
  const name = world.newStoreName();
  const address = await world.cluster.startJoiner(name);
  await world.seqctl('member', 'add', name, address);
  return `${name} added`;
}

async function removeOne(world: World, random: SeededRandom): Promise<string> {
  const victim = await world.anyStore(random);
  await leave(world, victim, () => world.seqctl('member', 'remove', victim, '--yes'));
  return `${victim} removed`;
}

async function replaceOne(world: World, random: SeededRandom): Promise<string> {
  const victim = await world.anyStore(random);
  const name = world.newStoreName();
  const address = await world.cluster.startJoiner(name);
  await leave(world, victim, () => world.seqctl('member', 'replace', victim, name, address, '--yes'));
  return `${victim} replaced by ${name}`;
}

/**
 * Runs `act` to remove a store, which must then learn of its removal and exit. An AllocSvr that shared the store's
 * process is restarted in a process of its own.
 */
async function leave(world: World, victim: string, act: () => Promise<string>): Promise<void> {
  const allocs = world.allocs.filter((name) => world.cluster.processOf(name) === victim);
  await world.holding([victim, ...allocs], async () => {
    await act();
    await until(`${victim} ends by itself`, REMOVED_WITHIN_MS, () =>
      world.cluster.isRunning(victim) ? undefined : true,
    );
    for (const name of allocs) world.cluster.split(name);
    world.cluster.forget(victim);
    for (const name of allocs) await world.revive(name);
  });
}

async function votersOf(world: World): Promise<string> {
  const { members } = await world.cluster.storeStatus(await world.cluster.leader());
  return members
    .filter(({ role }) => role === 'voter')
    .map(({ name, id }) => `${name}/${id}`)
    .join(' ');
}
