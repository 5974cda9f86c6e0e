import { parseArgs } from 'node:util';
import { messageOf } from '../../src/base/errors.ts';
import { PROTOCOLS } from '../harness/load/gateway-callers.ts';
import { addPassedCase, passedCasesOf } from '../harness/passed-cases.ts';
import { parseShard } from '../harness/shard.ts';
import { printFinding } from '../harness/counts.ts';
import { SLOWDOWN } from '../harness/slowdown.ts';
import type { Attack } from './attack.ts';
import { ATTACKS } from './attacks/all.ts';
import { type Front, playNeighbours } from './neighbours/neighbours.ts';
import { BOUNDS, formsOf, NEWCOMER_MAX_MS, siege, type SiegeReport, type Terms, type Victim } from './siege.ts';

const SECONDS = 10;
const QUICK_SECONDS = 3;
/** The careless neighbour runs this many times as long as an attack. */
const NEIGHBOUR_FACTOR = 3;
const NEIGHBOURS = 'careless-neighbour';
const VICTIMS: Readonly<Record<string, Victim>> = { alloc: 'alloc-1', gateway: 'gateway-1' };
const boundsOf = (victim: Victim): string => `${BOUNDS[victim].rssMib} MiB and a p99 of ${BOUNDS[victim].p99Ms} ms`;
const SCALING =
  `The limits on time are ${SLOWDOWN.wall.toFixed(1)} times those of a fast machine, ` +
  `plus ${SLOWDOWN.pauseMs.toFixed(0)} ms.`;
const USAGE = `usage: node test/security/main.ts [options]

Runs each attack on an AllocSvr and on a gateway, each time in a fresh cluster, while a good client takes numbers.
The exit code is 1 unless the good client gets no error and no wrong number, a new client has a number within
${NEWCOMER_MAX_MS} ms, and no process ends. An AllocSvr must stay within ${boundsOf('alloc-1')}, and a gateway within
${boundsOf('gateway-1')}. ${SCALING}
The columns server, abuser and others are fractions of one core; with much for others the times say little.
'${NEIGHBOURS}' makes valid but wrong calls in every protocol, and reports the good callers' p99.
  --only       names of attacks, with commas between
  --node ROLE  only 'alloc' or only 'gateway'
  --shard K/N  only every Nth case, from the Kth on
  --seconds S  how long the good client is measured in each; ${SECONDS} unless given
  --seed N     the seed of the careless neighbour; random unless given
  --quick      ${QUICK_SECONDS} s each
  --full       checks an AllocSvr's p99 at full size too. Every attack always runs at full size, but for those
               that saturate two cores the p99 is otherwise checked in a second, light run
  --progress F records the attacks that were withstood in file F, and leaves out those that it has
  --list       names the attacks`;

async function main(args: readonly string[]): Promise<number> {
  const { values } = parseArgs({
    args: [...args],
    options: {
      only: { type: 'string' },
      shard: { type: 'string' },
      node: { type: 'string' },
      seed: { type: 'string', default: String(Math.floor(Math.random() * 1e6)) },
      seconds: { type: 'string' },
      quick: { type: 'boolean', default: false },
      full: { type: 'boolean', default: false },
      progress: { type: 'string' },
      list: { type: 'boolean', default: false },
      help: { type: 'boolean', default: false },
    },
  });
  if (values.help) {
    console.log(USAGE);
    return 0;
  }
  const attacks = chosen(values.only);
  const victims = Object.entries(VICTIMS).filter(([role]) => role === (values.node ?? role));
  if (victims.length === 0) throw new Error(`--node must be alloc or gateway, got ${values.node}`);
  if (values.list) {
    for (const { name, what, light } of attacks)
      console.log(`${name.padEnd(24)} ${what}${light === undefined ? '' : `; light: ${light.what}`}`);
    return 0;
  }
  const seconds = values.seconds === undefined ? (values.quick ? QUICK_SECONDS : SECONDS) : Number(values.seconds);
  if (!(seconds >= 1 && seconds <= 600)) throw new Error(`--seconds must be in [1, 600], got ${values.seconds}`);
  const failed: string[] = [];
  const startMs = performance.now();
  const hasNeighbours = values.only?.split(',').includes(NEIGHBOURS) ?? true;
  const earlier = passedCasesOf(values.progress);
  const isInShard = parseShard(values.shard);
  let [index, count] = [0, 0];
  const attempt = async (name: string, run: () => Promise<boolean>): Promise<void> => {
    if (!isInShard(index++)) return;
    count += 1;
    if (earlier.includes(name)) return console.log(`${name} passed in an earlier run`);
    if (await run()) addPassedCase(values.progress, name);
    else {
      failed.push(name);
      printFinding('failed test', name);
    }
  };
  console.log(SCALING);
  for (const [role, victim] of victims) {
    console.log(`\n${role}, within ${boundsOf(victim)}\n${HEAD}`);
    for (const attack of attacks) {
      for (const form of values.full ? [{ isLight: false, checksLatency: true }] : formsOf(attack, victim))
        await attempt(`${attack.name}${form.isLight ? ', light' : ''} on ${role}`, () =>
          stands(attack, { victim, durationMs: seconds * 1_000, ...form }),
        );
    }
    if (hasNeighbours)
      await attempt(`${NEIGHBOURS} on ${role}`, () => standsNeighbour(victim, Number(values.seed), seconds * 1_000));
  }
  const tookS = Math.round((performance.now() - startMs) / 1_000);
  console.log(
    `${count - failed.length} passed, ` +
      `${failed.length} failed${failed.length === 0 ? '' : ` (${failed.join(', ')})`}, in ${tookS} s`,
  );
  return failed.length === 0 ? 0 : 1;
}

/**
 * Whether everything stayed within its bounds. A siege that could not be held at all has failed, and the next one is
 * another cluster.
 */
async function stands(attack: Attack, terms: Terms): Promise<boolean> {
  try {
    const report = await siege(attack, terms);
    console.log(lineOf(report));
    for (const problem of report.problems) console.log(`    ${problem}`);
    return report.problems.length === 0;
  } catch (error) {
    console.log(`${attack.name.padEnd(COLUMNS[0])}FAIL: ${messageOf(error)}`);
    return false;
  }
}

async function standsNeighbour(front: Front, seed: number, aloneMs: number): Promise<boolean> {
  const besideMs = NEIGHBOUR_FACTOR * aloneMs;
  const { alone, beside, mistakeCounts, problems } = await playNeighbours({ front, seed, aloneMs, besideMs });
  const p99Of = (ms: readonly number[]) => ms.toSorted((one, other) => one - other)[Math.floor(0.99 * ms.length)];
  const mistakeCount = Object.values(mistakeCounts).reduce((sum, count) => sum + count, 0);
  console.log(`${NEIGHBOURS}, seed ${seed}, ${mistakeCount} wrong calls: ${problems.length === 0 ? 'PASS' : 'FAIL'}`);
  for (const protocol of PROTOCOLS) {
    const [before, during] = [alone, beside].map(({ latenciesMs }) => p99Of(latenciesMs[protocol])?.toFixed(1));
    console.log(
      `    ${protocol}: p99 ${before} ms alone and ${during} ms beside it; ${beside.recordCounts[protocol]} records`,
    );
  }
  for (const problem of problems.slice(0, 10)) console.log(`    ${problem}`);
  return problems.length === 0;
}

function chosen(only: string | undefined): readonly Attack[] {
  if (only === undefined) return ATTACKS;
  return only.split(',').flatMap((name) => {
    if (name === NEIGHBOURS) return [];
    const attack = ATTACKS.find((one) => one.name === name);
    if (attack === undefined)
      throw new Error(`no attack is called '${name}'; there are ${ATTACKS.map((one) => one.name).join(', ')}`);
    return attack;
  });
}

const COLUMNS = [27, 9, 8, 8, 8, 7, 10, 8, 8, 8] as const;
const columns = (cells: readonly string[]): string =>
  cells.map((cell, at) => (at === 0 ? cell.padEnd(COLUMNS[0]) : cell.padStart(COLUMNS[at] ?? 0))).join('');
const TITLES = ['attack', 'RSS MiB', 'p50 ms', 'p99 ms', 'max ms', 'calls', 'newcomer', 'server', 'abuser', 'others'];
const HEAD = `${columns(TITLES)}  verdict  what the abuser saw`;

function lineOf({ attack, rssMib, good, newcomerMs, processors, tally, problems }: SiegeReport): string {
  const { latency } = good.figures;
  const times = [latency.percentileMs(0.5), latency.percentileMs(0.99), latency.maxMs].map((ms) => ms.toFixed(1));
  const shares = [processors.server, processors.abuser, processors.strangers].map((share) => share.toFixed(2));
  const cells = columns([
    attack,
    rssMib.toFixed(0),
    ...times,
    String(latency.count),
    `${newcomerMs.toFixed(0)} ms`,
    ...shares,
  ]);
  const seen = Object.entries(tally).map(([what, count]) => `${count} ${what}`);
  return `${cells}  ${problems.length === 0 ? 'PASS   ' : 'FAIL   '}  ${seen.join(', ')}`;
}

try {
  process.exitCode = await main(process.argv.slice(2));
} catch (error) {
  console.error(messageOf(error));
  console.error('node test/security/main.ts --help says what there is');
  process.exitCode = 2;
}
