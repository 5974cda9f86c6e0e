import { execFile } from 'node:child_process';
import { mkdirSync } from 'node:fs';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { percentile } from '../../load.js';
import { CALLERS, MILLION_UIDS } from '../cells.js';
import type { ClientMachine } from '../client/client-machine.js';
import type { OpenFigures } from '../client/open-loop.js';
import { PACKAGES } from '../find-program.js';
import { compile } from '../native/compile.js';
import type { WireEvents, WireLatency } from '../results.js';
import { showNumber } from '../show.js';
import type { Stage } from '../stage.js';
import type { Target } from '../system.js';
import { type OurCluster, UIDS_PER_SECTION } from '../systems/ours.js';
import { startRedis } from '../systems/redis.js';
import { startTcpEcho } from '../systems/tcp-echo.js';
import { Background } from './background.js';
import { Capture } from './capture.js';
import { type Pair, pairsOf } from './pairing.js';
import { echoProtocol, exchangeProtocol, type Protocol, redisProtocol } from './protocols.js';
import { segmentsOf } from './segments.js';

/** Calls arrive evenly, `burst` at a time. A single call is a frame of its own; bursts are framed by the client. */
export const ARRIVALS = [
  { ratePerSecond: 2_000, burst: 1 },
  { ratePerSecond: 10_000, burst: 1 },
  { ratePerSecond: 100_000, burst: 50 },
] as const;
type Arrivals = (typeof ARRIVALS)[number];

const WARM_UP_SHARE = 0.1;
/** The timer's turn is this share of a server's. */
const TIMER_SHARE = 0.5;

interface Server {
  readonly name: string;
  readonly ports: readonly number[];
  readonly protocol: Protocol;
  targetOf(isBatched: boolean): Target;
}

interface Setup {
  readonly stage: Stage;
  readonly client: ClientMachine;
  readonly background: Background;
  readonly servers: readonly Server[];
  readonly timer: string;
}

interface Turn {
  readonly server: Server;
  readonly figures: OpenFigures;
  readonly events: WireEvents | undefined;
}

interface Recording {
  readonly ratePerSecond: number;
  readonly turns: readonly Turn[];
  readonly timerLateMs: readonly number[];
  readonly pcap: Buffer;
  readonly droppedPackets: number;
}

/** Measures the time from a request's segment to its answer's. If that is impossible here, says why and returns []. */
export async function measureWire(stage: Stage, client: ClientMachine): Promise<WireLatency[]> {
  if (process.platform !== 'linux') return skip('it needs Linux');
  if (stage.find('tcpdump', PACKAGES.tcpdump) === undefined || stage.find('gcc', PACKAGES.gcc) === undefined) return skip('a program is missing');
  const folder = join(stage.folder, 'wire');
  mkdirSync(folder);
  const echo = await stage.keep(startTcpEcho(folder));
  const trial = await stage.keep(Promise.resolve(new Capture(folder, [echo.port])));
  if (!(await trial.isPermitted())) return skip('tcpdump needs root or CAP_NET_RAW');
  await trial.stop();

  const ours = await stage.startOurs({ stores: 3, allocs: 2 });
  const background = await stage.keep(Background.start(ours));
  const servers = [ourServer(ours, background), rawServer('C echo', echo.port)];
  const redis = stage.find('redis-server', PACKAGES.redis);
  if (redis !== undefined) servers.push(rawServer('Redis', (await stage.keep(startRedis(redis, folder, 'everysec'))).port));
  const setup = { stage, client, background, servers, timer: compile('tick', folder) };
  await client.touch(ours.endpoints, MILLION_UIDS, 1);
  await heatUp(setup);
  const recordings: Recording[] = [];
  for (const arrivals of ARRIVALS) recordings.push(await record(setup, arrivals));
  // Pairing blocks this process for seconds, in which the background's calls would time out.
  await background.stop();
  return recordings.flatMap((recording) => rowsOf(recording, servers));
}

function skip(reason: string): WireLatency[] {
  console.log(`latency on the wire is skipped: ${reason}`);
  return [];
}

function ourServer(ours: OurCluster, background: Background): Server {
  const [home, away] = [ours.addressOf(background.home), ours.addressOf(background.away)];
  return {
    name: 'ours',
    ports: [home, away].map((address) => Number(address.split(':')[1])),
    protocol: exchangeProtocol,
    targetOf: (isBatched) =>
      isBatched ? { type: 'seqsvr', endpoints: [home], frame: 1 } : { type: 'exchange', home, away, sectionSize: UIDS_PER_SECTION },
  };
}

function rawServer(name: 'C echo' | 'Redis', port: number): Server {
  const isRedis = name === 'Redis';
  return {
    name,
    ports: [port],
    protocol: isRedis ? redisProtocol : echoProtocol,
    targetOf: (isBatched) => ({ type: 'tcp', port, isRedis, isBatched }),
  };
}

/** Gets the code of both AllocSvrs and of every driver compiled. */
async function heatUp({ stage, client, background, servers }: Setup): Promise<void> {
  await background.moveTo(background.away);
  for (const server of servers) {
    const measureMs = stage.options.openSeconds * (server.name === 'ours' ? 1_000 : 250);
    for (const isBatched of [true, false])
      await client.closed(server.targetOf(isBatched), MILLION_UIDS, { callers: isBatched ? CALLERS : 2, warmUpMs: 0, measureMs, pids: [] });
  }
  await background.moveTo(background.home);
}

async function record(setup: Setup, arrivals: Arrivals): Promise<Recording> {
  const { stage, client, background, servers } = setup;
  // The load must connect AFTER the capture starts. The background is connected already, so its calls are not paired.
  await client.disconnect();
  const capture = await stage.keep(
    Promise.resolve(
      new Capture(
        stage.folder,
        servers.flatMap(({ ports }) => ports),
      ),
    ),
  );
  if (!(await capture.isPermitted())) throw new Error('tcpdump may no longer capture');
  const { turns, timerLateMs } = await takeTurns(setup, arrivals);
  const { pcap, droppedPackets } = await capture.finish();
  await background.moveTo(background.home);
  return { ratePerSecond: arrivals.ratePerSecond, turns, timerLateMs, pcap, droppedPackets };
}

function rowsOf({ ratePerSecond, turns, timerLateMs, pcap, droppedPackets }: Recording, servers: readonly Server[]): WireLatency[] {
  const protocols = new Map(servers.flatMap(({ ports, protocol }) => ports.map((port) => [port, protocol] as const)));
  const pairs = pairsOf(segmentsOf(pcap), protocols);
  const groups = servers.map((server): [string, Turn[]] => [server.name, turns.filter((turn) => turn.server === server)]);
  const calm = turns.filter(({ events }) => events?.moves === 0);
  if (calm.length > 0) groups.splice(1, 0, ['ours, turns without a move', calm]);
  return [
    ...groups.map(([system, own]) => ({ system, ratePerSecond, droppedPackets, ...summarize(own, pairs) })),
    { system: 'lateness of a C timer', ratePerSecond, droppedPackets, ...percentilesOf(timerLateMs) },
  ];
}

async function takeTurns({ stage, client, background, servers, timer }: Setup, arrivals: Arrivals) {
  const { rounds, openSeconds: seconds } = stage.options;
  const turns: Turn[] = [];
  const timerLateMs: number[] = [];
  for (let round = 0; round < rounds; round += 1) {
    console.log(`round ${round + 1}  on the wire at ${showNumber(arrivals.ratePerSecond, 0)}/s`);
    const shift = round % servers.length;
    for (const server of [...servers.slice(shift), ...servers.slice(0, shift)]) {
      const load = () =>
        client.open(server.targetOf(arrivals.burst > 1), MILLION_UIDS, { ...arrivals, seconds, warmUpSeconds: seconds * WARM_UP_SHARE });
      // The first turn must not pay for connecting.
      if (round === 0)
        await client.closed(server.targetOf(arrivals.burst > 1), MILLION_UIDS, {
          callers: 1,
          warmUpMs: 0,
          measureMs: seconds * WARM_UP_SHARE * 1_000,
          pids: [],
        });
      const [figures, events] =
        server.name === 'ours' ? await background.during(load, { round, seconds, hasMove: round === rounds - 1 }) : [await load()];
      turns.push({ server, figures, events });
    }
    const { stdout } = await promisify(execFile)(timer, [String(Math.ceil(seconds * TIMER_SHARE * 1_000))]);
    timerLateMs.push(...stdout.trim().split('\n').map(Number));
  }
  return { turns, timerLateMs };
}

/** Pools the turns, with one sample for each operation. A median over the turns would vote the move out. */
function summarize(turns: readonly Turn[], pairs: readonly Pair[]) {
  const latenciesMs: number[] = [];
  let unansweredCount = 0;
  for (const { server, figures } of turns) {
    for (const { port, askedAtMs, latencyMs, opCount } of pairs) {
      if (askedAtMs < figures.fromUnixMs || askedAtMs >= figures.toUnixMs || !server.ports.includes(port)) continue;
      if (Number.isFinite(latencyMs)) for (let op = 0; op < opCount; op += 1) latenciesMs.push(latencyMs);
      else unansweredCount += opCount;
    }
  }
  const seconds = turns.reduce((sum, { figures }) => sum + figures.toUnixMs - figures.fromUnixMs, 0) / 1_000;
  const total = (name: keyof WireEvents): number => turns.reduce((sum, { events }) => sum + (events?.[name] ?? Number.NaN), 0);
  return {
    ...percentilesOf(latenciesMs),
    opsPerSecond: latenciesMs.length / seconds,
    unansweredCount,
    callerMaxMs: Math.max(...turns.map(({ figures }) => figures.maxMs)),
    events: { scrapes: total('scrapes'), raises: total('raises'), moves: total('moves'), waits: total('waits') },
  };
}

function percentilesOf(samplesMs: readonly number[]) {
  const sorted = new Float64Array(samplesMs).sort();
  return { p50Ms: percentile(sorted, 0.5), p99Ms: percentile(sorted, 0.99), p999Ms: percentile(sorted, 0.999), maxMs: percentile(sorted, 1) };
}
