import { expect } from 'chai';
import { stableAfterMsOf } from '../../../src/model/stable.ts';
import { times } from '../../harness/feed/scene.ts';
import { markdownTable } from '../../harness/markdown.ts';
import { pause } from '../../harness/until.ts';
import { Device } from './device.ts';
import type { RunningService } from './running-service.ts';

const MESSAGE_COUNTS = [10, 1_000];
const SENDER_COUNT = 10;
const ROUND_COUNT = 31;

interface Request {
  readonly user: string;
  readonly resume?: string;
  readonly query?: string;
  /** The least and the most rows that the page may have. */
  readonly rows: readonly [number, number];
}

/** Prints what single requests to the endpoint cost in a small and in a large inbox, and checks how that grows. */
export async function measureRequests(running: RunningService): Promise<void> {
  const inboxes = [];
  for (const count of MESSAGE_COUNTS) {
    const { user, device } = await fill(running, count);
    const behind = device.resume;
    await running.succeed(running.routes.send(user, 'last', 'hello'));
    const recent = await measure(running, { user, resume: behind, rows: [1, 1] });
    await device.poll();
    inboxes.push({ count, user, behind, current: device.resume, recent });
  }
  // A feed checks for a purge only if it passes numbers that are no longer recent.
  await pause(stableAfterMsOf({}) + 2_000);
  const costs = [];
  for (const { count, user, behind, current, recent } of inboxes)
    costs.push({
      idle: await measure(running, { user, resume: current, rows: [0, 0] }),
      'one new row': recent,
      'one row and the check for a purge': await measure(running, { user, resume: behind, rows: [1, 1] }),
      present: await measure(running, { user, query: '&start=present', rows: [0, 0] }),
      'first page': await measure(running, { user, rows: [Math.min(count, 100), 500] }),
    });
  const rows = costs.map((cost, at) => [
    String(MESSAGE_COUNTS[at]),
    ...Object.values(cost).map(({ ms, packets }) => `${ms.toFixed(1)} ms, ${packets} packets`),
  ]);
  console.log(markdownTable(['messages', ...Object.keys(costs[0]!)], rows));
  const [small, large] = costs.map(({ idle, present }) => [idle.packets, present.packets]);
  expect(large, 'packets to the database for an idle poll and a start at the present').to.deep.equal(small);
}

/** Returns a new user with that many messages, and a device that has them all. */
async function fill(running: RunningService, count: number): Promise<{ user: string; device: Device }> {
  const user = running.routes.newUser();
  const send = (id: string) => running.succeed(running.routes.send(user, id, 'A message of an ordinary length.'));
  // The first message registers the user.
  await send('m0');
  const ids = times(count - 1, (at) => `m${at + 1}`).values();
  await Promise.all(
    times(SENDER_COUNT, async () => {
      for (const id of ids) await send(id);
    }),
  );
  const device = new Device(running, user);
  // A resume with a dot still names early rows.
  while (device.messages.size < count || device.resume.includes('.')) await device.poll();
  return { user, device };
}

/** Returns the medians of the time, and of the packets to the database. */
async function measure(running: RunningService, { user, resume = '', query = '', rows }: Request) {
  const [durations, packetCounts]: [number[], number[]] = [[], []];
  for (let round = 0; round < ROUND_COUNT; round++) {
    const device = Object.assign(new Device(running, user), { resume });
    const [startMs, packetsBefore] = [performance.now(), running.packetCount];
    expect(await device.poll(undefined, `&wait=0${query}`)).to.equal(200);
    expect(device.arrivals.length, 'rows').to.be.within(...rows);
    durations.push(device.receivedAtMs - startMs);
    packetCounts.push(running.packetCount - packetsBefore);
  }
  const medianOf = (values: number[]) => values.sort((one, other) => one - other)[ROUND_COUNT >> 1]!;
  return { ms: medianOf(durations), packets: medianOf(packetCounts) };
}
