import { execFileSync, spawn } from 'node:child_process';
import { mkdtempSync } from 'node:fs';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { fileURLToPath } from 'node:url';
import { parseArgs } from 'node:util';
import { messageOf } from '../../src/base/errors.ts';
import { markdownTable, showFixed } from '../harness/markdown.ts';
import { isAtLeast, RELEASES, releasedProgram, sourceOf } from '../harness/releases/released.ts';
import { Network } from '../harness/network/network.ts';
import { pause, until } from '../harness/until.ts';
import { HOSTS, type Site, startSentinel, startSeqsvr, type System, TUNED } from './failover-systems.ts';
import { compareOnLoopback, ROWS } from './failover-table.ts';
import { run } from '../harness/processes/run.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const CUT_MS = 10_000;
const TABLE_RELEASE = '0.5.0';
const USAGE = `npm run failover -- [--runs N] [--only TEXT] [--rows LIST] [--trials N] [--release VERSION]

Part 1 puts ioredis through the same failover of Redis with Sentinel and of seqsvr, on three hosts in namespaces.
One caller runs on the primary's host and one on another; each sends an INCR of the same key about every 10 ms.
The primary's host is cut off, and its servers are killed ${CUT_MS / 1_000} s later. It needs root, iproute2,
  nftables and redis-server.
  --runs     how often each system is tried, in turns. Default 1, which takes about three minutes
  --only     the systems whose names contain this text. Without --rows, it skips part 2

Part 2 times crashes and freezes with the Node client, and measures idle CPU, beside ${TABLE_RELEASE} and etcd.
The nodes run on loopback, with the commands and pauses of their systemd units. etcd has no TLS, loses its leader,
and is tuned only in the row fast. The last three rows compare instead with Redis, two replicas and tuned Sentinel,
called by ioredis. Both sides have TLS there. In restarted and down, the Raft leader may be on any node.
  --rows     all, or some of ${Object.keys(ROWS).join()}.
             Without --only, it skips part 1
  --trials   how often each system is tried, in turns. Default 7

  --release  also measure this release of seqsvr, such as 0.4.0. In part 2, it replaces ${TABLE_RELEASE}
  --help     this
The exit code is 0 if every system was measured and seqsvr repeated no number, nor broke their order in part 2.`;
const WARM_UP_COUNT = 200;
const SERVICE_LIMIT_MS = 120_000;
/** A number that arrives this soon after the cut may have been on its way. */
const IN_FLIGHT_MS = 500;
const CALLER = fileURLToPath(new URL('./failover-caller.ts', import.meta.url));
const COLUMNS = ['system', 'numbers', 'repeated', 'repeated by the other host alone', 'seconds without service'];
const SYSTEMS: Readonly<Record<string, (site: Site) => Promise<System>>> = {
  'Redis with Sentinel, defaults': (site) => startSentinel(site, { redis: [], sentinel: [] }),
  'Redis with Sentinel, tuned': (site) => startSentinel(site, TUNED),
  'Redis with Sentinel, tuned, WAIT': async (site) => ({ ...(await startSentinel(site, TUNED)), usesWait: true }),
  'seqsvr, defaults': startSeqsvr,
};

interface Answer {
  readonly seq: string;
  readonly atMs: number;
}

interface Outcome {
  readonly count: number;
  readonly repeatedCount: number;
  /** Among the numbers of the caller that stayed with the majority. */
  readonly majorityRepeatedCount: number;
  /** That caller's longest wait between two numbers. */
  readonly outageMs: number;
}

const stops: (() => unknown)[] = [];

async function main(args: readonly string[]): Promise<number> {
  const options = {
    runs: { type: 'string', default: '1' },
    only: { type: 'string' },
    rows: { type: 'string' },
    trials: { type: 'string', default: '7' },
    release: { type: 'string' },
    help: { type: 'boolean' },
  } as const;
  const { values } = parseArgs({ args: [...args], options });
  if (values.help === true) {
    console.log(USAGE);
    return 0;
  }
  for (const flag of ['runs', 'trials'] as const)
    if (!/^[1-9]\d?$/.test(values[flag]))
      throw new Error(`--${flag} must be a whole number in [1, 99], got ${values[flag]}`);
  const rows = values.rows === undefined || values.rows === 'all' ? Object.keys(ROWS) : values.rows.split(',');
  if (!rows.every((row) => Object.hasOwn(ROWS, row)))
    throw new Error(`--rows must be all, or some of ${Object.keys(ROWS).join()}, got ${values.rows}`);

  const folder = temporaryFolder({ isInProject: true });
  for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'] as const)
    process.on(signal, () => void stopAll().then(() => process.exit(130)));
  const verdicts: boolean[] = [];
  if (values.only !== undefined || values.rows === undefined) verdicts.push(await compareWithSentinel(values, folder));
  if (values.rows !== undefined || values.only === undefined) {
    const version = values.release ?? TABLE_RELEASE;
    const release = { version, build: () => programOf(version) };
    const table = { rows, trialCount: Number(values.trials), release, folder, onStop, stopAll };
    try {
      verdicts.push(await compareOnLoopback(table));
    } finally {
      await stopAll();
    }
  }
  return verdicts.includes(false) ? 1 : 0;
}

/** Returns whether seqsvr repeated no number. */
async function compareWithSentinel(
  values: { readonly runs: string; readonly only?: string; readonly release?: string },
  folder: string,
): Promise<boolean> {
  const systems = Object.entries(SYSTEMS).filter(([name]) => name.includes(values.only ?? ''));
  if (systems.length === 0) throw new Error(`--only must match one of: ${Object.keys(SYSTEMS).join('; ')}`);
  const whyNot = Network.whyNot();
  if (whyNot !== undefined) throw new Error(whyNot);
  if (values.release !== undefined) {
    const program = await programOf(values.release);
    if (program === undefined) throw new Error(`this clone lacks the commit of release ${values.release}`);
    systems.push([`seqsvr ${values.release}, defaults`, (site) => startSeqsvr(site, program)]);
  }
  console.log(
    `${(await run(['redis-server', '--version'])).trim()}\ntuned: ${[...TUNED.redis, ...TUNED.sentinel].join(', ')}`,
  );

  const network = Network.create(HOSTS);
  process.once('exit', () => network.dispose());
  const rows: string[][] = [];
  let isSafe = true;
  const outagesMs = new Map<string, number>();
  // The systems take turns, so that a change in the machine's load affects them alike.
  for (let count = 1; count <= Number(values.runs); count += 1) {
    for (const [name, start] of systems) {
      console.log(`${name}: run ${count}`);
      const site: Site = { network, folder: mkdtempSync(join(folder, 'run-')), onStop };
      const outcome = await measure(start, site);
      const counts = [outcome.count, outcome.repeatedCount, outcome.majorityRepeatedCount].map((value) =>
        showFixed(value, 0),
      );
      rows.push([name, ...counts, showFixed(outcome.outageMs / 1_000, 1)]);
      outagesMs.set(name, (outagesMs.get(name) ?? 0) + outcome.outageMs);
      isSafe &&= start !== startSeqsvr || outcome.repeatedCount === 0;
    }
  }
  console.log(`\n${markdownTable(COLUMNS, rows)}\n`);
  for (const [name, sumMs] of outagesMs)
    console.log(`${name}: ${showFixed(sumMs / Number(values.runs) / 1_000, 2)} s without service on average`);
  return isSafe;
}

/** Builds a release unless it is cached, and returns its main.js, or `undefined` if this clone lacks it. */
async function programOf(version: string): Promise<string | undefined> {
  const release = RELEASES.find((each) => each.version === version);
  if (release === undefined)
    throw new Error(`--release must be one of ${RELEASES.map((each) => each.version).join(', ')}, got ${version}`);
  const released = await releasedProgram(sourceOf(release));
  if (released !== undefined && isAtLeast(release, '0.6.0')) {
    // Its units report a crash through the bundle, and would otherwise wait for the lease.
    const script = "import('./scripts/bundle.mjs').then(({ bundleProgram }) => bundleProgram('dist'))";
    execFileSync(process.execPath, ['--eval', script], { cwd: released.root });
  }
  return released?.main;
}

async function measure(start: (site: Site) => Promise<System>, site: Site): Promise<Outcome> {
  try {
    return await failOver(await start(site), site.network);
  } finally {
    await stopAll();
  }
}

async function failOver(system: System, network: Network): Promise<Outcome> {
  const { primary } = system;
  const others = HOSTS.filter((host) => host !== primary);
  const [minority, majority] = [startCaller(system, network, primary), startCaller(system, network, others[0]!)];
  await until(
    'both callers get numbers',
    SERVICE_LIMIT_MS,
    () => Math.min(minority.length, majority.length) >= WARM_UP_COUNT || undefined,
  );

  stops.push(() => network.heal(primary));
  for (const host of others) network.cut(primary, host, 'both');
  const cutMs = performance.now();
  await pause(CUT_MS);
  await system.killPrimary();
  const recovered = await until('the service returns', SERVICE_LIMIT_MS, () =>
    majority.find(({ atMs }) => atMs > cutMs + IN_FLIGHT_MS),
  );
  // The successor serves for as long as the old primary did alone, so it reaches the numbers that were handed out
  // there.
  await pause(recovered.atMs + CUT_MS - performance.now());

  const repeatsIn = (answers: readonly Answer[]): number =>
    answers.length - new Set(answers.map(({ seq }) => seq)).size;
  return {
    count: minority.length + majority.length,
    repeatedCount: repeatsIn([...minority, ...majority]),
    majorityRepeatedCount: repeatsIn(majority),
    outageMs: Math.max(...majority.map(({ atMs }, at) => (majority[at + 1]?.atMs ?? performance.now()) - atMs)),
  };
}

/** Returns the list to which the caller's numbers are added as they arrive. */
function startCaller(system: System, network: Network, host: string): readonly Answer[] {
  const [program, ...args] = [
    ...network.prefixOf(host),
    process.execPath,
    CALLER,
    system.key,
    JSON.stringify(system.optionsAt(host)),
  ];
  const child = spawn(program, [...args, ...(system.usesWait === true ? ['wait'] : [])], {
    stdio: ['pipe', 'pipe', 'ignore'],
  });
  stops.push(() => child.kill('SIGKILL'));
  const answers: Answer[] = [];
  createInterface({ input: child.stdout }).on('line', (seq) => answers.push({ seq, atMs: performance.now() }));
  return answers;
}

function onStop(stop: () => unknown): void {
  stops.push(stop);
}

async function stopAll(): Promise<void> {
  while (stops.length > 0) await stops.pop()?.();
}

main(process.argv.slice(2)).then(
  (code) => process.exit(code),
  (error: unknown) => {
    console.error(`${messageOf(error)}\n\n${USAGE}`);
    process.exit(2);
  },
);
