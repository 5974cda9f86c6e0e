import { readFileSync } from 'node:fs';
import type { SeededRandom } from '../../harness/seeded-random.ts';
import { pause, until } from '../../harness/until.ts';
import { LEASE_MS, type World } from '../world.ts';
import type { Nemesis } from './nemesis.ts';
import { isAlive } from '../../harness/processes/is-alive.ts';

const ELECTION_LIMIT_MS = 20_000;
/** The new leader commits for this long, so that the calls which wait at the former one began after its commits. */
const BEHIND_MS = 1_500;
const AWAKE_ALONE_MS = 500;

/** Sends SIGKILL to one node, to a minority of the stores and some AllocSvrs, or to all nodes, and restarts them. */
export const kill: Nemesis = {
  name: 'kill',
  needs: [],
  async strike(world, random) {
    const victims = world.processesOf(await victimsOf(world, random));
    const downMs = random.below(LEASE_MS * 2);
    return world.holding(victims, async () => {
      const pids = victims.map((name) => world.cluster.pidOf(name));
      await Promise.all(victims.map((name) => world.cluster.kill(name)));
      const dead = pids.filter((pid) => !isAlive(pid));
      await pause(downMs);
      await Promise.all(victims.map((name) => world.revive(name)));
      return {
        what: `kill -9 ${victims.join(' ')}, down ${downMs} ms`,
        proof: dead.length === pids.length ? `pids ${dead.join(' ')} gone` : undefined,
      };
    });
  },
};

/** Pauses one or two nodes with SIGSTOP for 0.1 to 5 lease durations, then resumes them with SIGCONT. */
export const pauseNodes: Nemesis = {
  name: 'pause',
  needs: [],
  async strike(world, random) {
    const victims = [
      ...new Set([
        world.allocs.length > 0 && random.chance(0.6) ? random.pick(world.allocs) : await world.anyStore(random),
        random.pick(world.nodes),
      ]),
    ].slice(0, 1 + random.below(2));
    const pauseMs = Math.round(
      LEASE_MS * (random.chance(0.5) ? 0.1 + random.below(100) / 100 : 1 + random.below(400) / 100),
    );
    for (const name of victims) world.cluster.signal(name, 'SIGSTOP');
    await pause(Math.min(100, pauseMs));
    const stopped = victims.filter((name) => stateOf(world.cluster.pidOf(name)) === 'T');
    await pause(pauseMs - 100);
    for (const name of victims) world.cluster.signal(name, 'SIGCONT');
    return {
      what: `SIGSTOP ${victims.join(' ')} for ${pauseMs} ms`,
      proof: stopped.length === victims.length ? `state T of ${stopped.join(' ')}` : undefined,
    };
  },
};

/**
 * Pauses the leader until another store has replaced it, and wakes it before its peers' messages can reach it. It then
 * finds its callers' requests, and nothing that says that it was deposed. After a plain pause, that is a race.
 */
export const pausedLeader: Nemesis = {
  name: 'paused-leader',
  needs: ['proxy'],
  async strike({ cluster, stores, wires }) {
    const leader = await cluster.leader();
    const peers = stores.filter((name) => name !== leader);
    if (peers.length < 2) return { what: `no majority can replace ${leader}`, proof: undefined };
    let successor: string;
    cluster.signal(leader, 'SIGSTOP');
    try {
      await wires.cut(peers.map((peer) => ({ from: peer, to: leader })));
      successor = await until(`a peer replaces ${leader}`, ELECTION_LIMIT_MS, async () => {
        const statuses = await Promise.all(peers.map((name) => cluster.storeStatus(name)));
        return peers.find((_, at) => statuses[at]?.raftRole === 'leader');
      });
      await pause(BEHIND_MS);
    } finally {
      cluster.signal(leader, 'SIGCONT');
      await pause(AWAKE_ALONE_MS);
      await wires.heal();
    }
    return { what: `SIGSTOP ${leader}, which wakes cut off from its peers`, proof: `${successor} led meanwhile` };
  },
};

/**
 * Restarts either all stores, or all AllocSvrs and gateways, one at a time with SIGTERM. After each restart it waits
 * until the cluster is healthy.
 */
export const rollingRestart: Nemesis = {
  name: 'rolling-restart',
  needs: [],
  async strike(world, random) {
    const isOfAllocs = world.allocs.length > 0 && random.chance(0.5);
    const names = world.processesOf(isOfAllocs ? [...world.allocs, ...world.gateways] : world.stores);
    const ends: (number | string | null)[] = [];
    for (const name of names) {
      await world.holding([name], async () => {
        ends.push(await world.cluster.stop(name));
        await world.revive(name);
      });
      await world.untilWhole();
    }
    return {
      what: `rolling restart of ${names.join(' ')}`,
      proof: ends.every((end) => end === 0) ? `${ends.length} clean stops` : undefined,
    };
  },
};

async function victimsOf(world: World, random: SeededRandom): Promise<readonly string[]> {
  const draw = random.below(10);
  if (world.allocs.length === 0) return draw < 8 ? [await world.anyStore(random)] : world.nodes;
  if (draw < 4) return [random.pick(world.allocs), ...world.gateways.filter(() => random.chance(0.3))];
  if (draw < 7) return [await world.anyStore(random)];
  if (draw < 9) return [await world.anyStore(random), random.pick(world.allocs)];
  return world.nodes;
}

/** Returns the process state from /proc, where T means stopped. Other systems do not report it, so T is assumed. */
function stateOf(pid: number): string | undefined {
  if (process.platform !== 'linux') return 'T';
  return /^State:\s+(\w)/m.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1];
}
