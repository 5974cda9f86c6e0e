import { expect } from 'chai';
import { sleep } from '../../../src/base/clock.ts';
import { PEER_WAIT_MS, serveCombined } from '../../../src/daemon/combined.ts';
import { RefusedError } from '../../../src/daemon/exit.ts';
import { STOP_LIMIT_MS, stopLimitsOf } from '../../../src/daemon/stop-limits.ts';
import type { StoreContext } from '../../../src/daemon/store.ts';
import type { StoreNode } from '../../../src/store/node.ts';
import { LogThreshold } from '../../../src/telemetry/log-level.ts';
import { createLog } from '../../../src/telemetry/log.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';

const NEVER_MS = 3_600_000;
const ALL_STEPS = ['drained', 'transfer', 'store stopped'];

describe('serveCombined', () => {
  /** Starts fake roles, whose steps take the given times. The store leads three members. */
  async function start({
    startMs = 0,
    drainMs = 2_000,
    closeMs = 0,
    transferMs = 0,
    otherDrainMs = 0,
    peerMs = 0,
  } = {}) {
    const clock = new VirtualClock();
    const steps: string[] = [];
    const drainedAtMs = clock.nowMs() + otherDrainMs;
    const connectedAtMs = clock.nowMs() + peerMs;
    const node = {
      identity: { nodeId: 1 },
      transport: { isConnected: () => clock.nowMs() >= connectedAtMs },
      isRemoved: false,
      isLeading: true,
      raft: { leaderId: 1 },
      members: { list: () => [] },
      state: {
        allocs: [],
        members: [1, 2, 3].map((id) => ({ id })),
        table: () => ({ allocs: [{ id: 'other' }], runs: [{ alloc: 0, sectionCount: 5 }] }),
        alloc: () => ({ state: clock.nowMs() < drainedAtMs ? 'draining' : 'joined' }),
      },
      transferLeader: async () => {
        steps.push('transfer');
        await sleep(clock, transferMs);
        return { name: 'other' };
      },
    };
    let onRemoved: StoreContext['onRemoved'];
    let registration = 'waiting';
    const running = await serveCombined(
      {
        store: async (context) => {
          context.onOpened?.(node as unknown as StoreNode, {} as never);
          onRemoved = context.onRemoved;
          return { address: 'store', stop: async () => void steps.push('store stopped') };
        },
        alloc: async ({ besideStore }) => {
          besideStore?.requireMember().then(
            () => (registration = 'allowed'),
            (error: Error) => (registration = error.message),
          );
          await sleep(clock, startMs);
          const stop = async (): Promise<void> => {
            await sleep(clock, drainMs);
            steps.push('drained');
            besideStore?.onDrained();
            await sleep(clock, closeMs);
          };
          return { address: 'alloc', stop };
        },
      },
      {
        clock,
        random: new SeededRandom(1),
        log: createLog({ node: 'a', threshold: { isWritten: () => false } }),
        logThreshold: new LogThreshold({ level: 'info', clock }),
        fail: () => steps.push('exit') as never,
      },
    );
    const stopFor = async (durationMs: number): Promise<string[]> => {
      void running.stop();
      await clock.elapse(durationMs);
      return steps;
    };
    const remove = (): void => {
      node.isRemoved = true;
      onRemoved?.(new RefusedError('removed'));
    };
    const registrationAfter = (durationMs: number) => clock.elapse(durationMs).then(() => registration);
    return { clock, steps, stopFor, remove, registrationAfter };
  }

  it('stops the store within the limit although every step uses all of its time', async () => {
    const slowest = { closeMs: NEVER_MS, transferMs: NEVER_MS, otherDrainMs: NEVER_MS };
    const { stopFor } = await start({ ...slowest, drainMs: stopLimitsOf().drainMs });
    expect(await stopFor(STOP_LIMIT_MS - 1_000)).to.deep.equal(ALL_STEPS);
  });

  it('keeps the store running while another AllocSvr drains', async () => {
    const { stopFor } = await start({ otherDrainMs: 10_000 });
    expect(await stopFor(9_000)).to.deep.equal(['drained']);
    expect(await stopFor(2_000)).to.deep.equal(ALL_STEPS);
  });

  it('stops the store although the AllocSvr never starts', async () => {
    const { stopFor } = await start({ startMs: NEVER_MS });
    expect(await stopFor(2_000)).to.deep.equal(['transfer', 'store stopped']);
  });

  it('lets the AllocSvr register once a peer has accepted the store', async () => {
    const { registrationAfter } = await start({ peerMs: 500 });
    expect([await registrationAfter(490), await registrationAfter(30)]).to.deep.equal(['waiting', 'allowed']);
  });

  it('lets the AllocSvr register after a limit if the store reaches no peer', async () => {
    const { registrationAfter } = await start({ peerMs: NEVER_MS });
    expect([await registrationAfter(PEER_WAIT_MS - 20), await registrationAfter(40)]).to.deep.equal([
      'waiting',
      'allowed',
    ]);
  });

  it('keeps the AllocSvr from registering if a peer says that the store was removed', async () => {
    const { registrationAfter, remove } = await start({ peerMs: NEVER_MS });
    remove();
    expect(await registrationAfter(20)).to.include('was removed');
  });

  it('drains the AllocSvr before it exits for a removed store', async () => {
    const { clock, steps, remove } = await start();
    remove();
    await clock.elapse(5_000);
    expect(steps).to.deep.equal([...ALL_STEPS, 'exit']);
  });
});
