import { execFile } from 'node:child_process';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { portOf } from '../../harness/ports.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { Child } from '../child.ts';
import { CLIENT_SCRIPT } from '../clients/generators.ts';
import type { OpenOrder } from '../clients/main.ts';
import { percentilesOf } from '../results.ts';
import { startSmallCluster, UIDS_PER_SECTION } from '../servers/seqsvr.ts';
import type { Stage } from '../stage.ts';
import { Background, LOADED_SECTIONS } from './background.ts';
import { Capture } from './capture.ts';
import type { OpenFigures } from './open-loop.ts';
import { type Pair, pairsOf } from './pairing.ts';
import { segmentsOf } from './segments.ts';

/** Calls a second. They arrive evenly, each in a frame of its own. */
export const WIRE_RATES = [2_000, 10_000] as const;
/** A round on the wire is this many times as long as other rounds, because a percentile needs many calls. */
const LENGTH_FACTOR = 2;
const WARM_UP = { ratePerSecond: 10_000, seconds: 3, warmUpSeconds: 0 };
const LEAD_IN_SECONDS = 0.2;

const run = promisify(execFile);

/** Measures the time from a request's TCP segment to its answer's, in turns with the lateness of a C timer. */
export async function measureWire(stage: Stage): Promise<void> {
  stage.program('tcpdump');
  const timer = join(stage.folder, 'tick');
  await run(stage.program('gcc'), ['-O2', '-Wall', '-o', timer, join(projectRoot, 'test', 'bench', 'wire', 'tick.c')]);
  const cluster = await startSmallCluster(stage);
  const background = await stage.keep(Background.start(cluster));
  const addresses = [background.home, background.away].map((alloc) => cluster.addressOf(alloc));
  const ports = addresses.map(portOf);
  // The load must connect AFTER the capture starts. The background is connected already, so its calls are not paired.
  const capture = await stage.keep(new Capture(stage.folder, ports));
  if (!(await capture.isPermitted())) throw new Error('tcpdump needs root or CAP_NET_RAW');
  const client = await stage.keep(new Child<OpenOrder, OpenFigures>(CLIENT_SCRIPT));
  const order = {
    target: { protocol: 'exchange', addresses },
    clientCount: 1,
    callers: 1,
    counterCount: LOADED_SECTIONS.length * UIDS_PER_SECTION,
  } as const;
  await Promise.all([client.ask({ ...order, load: WARM_UP }), background.moveTo(background.away)]);

  const { rounds } = stage.options;
  const seconds = stage.options.seconds * LENGTH_FACTOR;
  const recordings = WIRE_RATES.map((ratePerSecond) => ({
    ratePerSecond,
    windows: [] as OpenFigures[],
    lateMs: [] as number[],
  }));
  for (const { ratePerSecond, windows, lateMs } of recordings) {
    await background.moveTo(background.home);
    // A further round has the move.
    for (let round = 0; round <= rounds; round += 1) {
      const load = { ratePerSecond, seconds, warmUpSeconds: LEAD_IN_SECONDS };
      await background.disturb(
        { seconds, hasMove: round === rounds },
        async () => void windows.push(await client.ask({ ...order, load })),
      );
      const { stdout } = await run(timer, [String(Math.ceil((seconds * 1_000) / 3))]);
      lateMs.push(...stdout.trim().split('\n').map(Number));
    }
  }
  const { pcap, droppedPackets } = await capture.finish();
  if (droppedPackets > 0) throw new Error(`tcpdump dropped ${droppedPackets} packets`);
  // Pairing blocks this process for seconds, in which the background's calls would time out.
  await stage.clear();

  const pairs = pairsOf(segmentsOf(pcap), ports);
  for (const { ratePerSecond, windows, lateMs } of recordings) {
    const load = `wire ${ratePerSecond}`;
    for (const window of windows) stage.record([load, 'one round'], percentilesOf(latenciesIn([window], pairs)));
    stage.record([load, 'at rest'], percentilesOf(latenciesIn(windows.slice(0, -1), pairs)));
    stage.record([load, 'with a move'], percentilesOf(latenciesIn(windows.slice(-1), pairs)));
    stage.record([load, 'C timer'], percentilesOf(lateMs));
  }
}

/** Throws if a request has no answer. */
function latenciesIn(windows: readonly OpenFigures[], pairs: readonly Pair[]): number[] {
  const asked = pairs.filter(({ askedAtMs }) =>
    windows.some(({ fromUnixMs, toUnixMs }) => askedAtMs >= fromUnixMs && askedAtMs < toUnixMs),
  );
  if (asked.some(({ latencyMs }) => !Number.isFinite(latencyMs)))
    throw new Error('the capture has a request without an answer');
  return asked.map(({ latencyMs }) => latencyMs);
}
