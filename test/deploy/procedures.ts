import { expect } from 'chai';
import { messageOf } from '../../src/base/errors.ts';
import { follow, type Roll, rollOut } from '../harness/cluster/rolling.ts';
import { application, assertUndisturbed, FollowLoad, showReport } from '../harness/load/follow-load.ts';

export const RESTART = 'Restart a fleet';

/** Runs `act` under load, prints the figures, and fails if the application was disturbed. */
export async function underLoad(
  { cluster }: Roll,
  act: () => Promise<void>,
  limits?: Parameters<typeof assertUndisturbed>[1],
): Promise<void> {
  const { geometry } = await cluster.storeStatus(await cluster.leader());
  const load = await FollowLoad.start({ endpoints: cluster.endpoints, usage: application(geometry!.lastUid) });
  try {
    await act();
  } finally {
    console.log(`      ${showReport(await load.finish())}`);
  }
  assertUndisturbed(await load.finish(), limits);
}

/** Rolls out a config with a typo to two nodes, expects that only the first one goes down, and repairs it. */
export async function rollOutTypo(roll: Roll, [first, second]: readonly [string, string]): Promise<void> {
  const { cluster } = roll;
  const setTypo = (value: string | undefined): void => {
    for (const name of [first, second]) cluster.editConfig(name, (config) => ({ ...config, httpListn: value }));
  };
  const pid = cluster.pidOf(second);
  setTypo('127.0.0.1:0');
  await follow(roll, RESTART, { NAME: first });
  const end = await rollOut({ ...roll, timeout: '3s' }, RESTART, [second]).then(() => 'the rollout went on', messageOf);
  expect(end).to.include(`can-stop ${second} --wait ended with`);
  expect([cluster.endOf(first), cluster.isRunning(second), cluster.pidOf(second)]).to.deep.equal([2, true, pid]);
  setTypo(undefined);
  await follow(roll, RESTART, { NAME: first });
  await follow(roll, 'Check the last node', { NAME: first, OTHER: second });
}
