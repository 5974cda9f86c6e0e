import { expect } from 'chai';
import { markdownTable, showFixed } from '../harness/markdown.ts';
import { skip } from '../harness/skip.ts';
import { scaled } from '../harness/slowdown.ts';
import { pause, until } from '../harness/until.ts';
import { BurstNode } from './burst.ts';
import { ProxiedClient } from './connections.ts';
import { prepare } from './languages/language.ts';
import { LANGUAGES } from './languages.ts';

const LIMIT_MS = 600_000;
const CROWD_SIZE = 1_000;
const OUTAGE_MS = 2_000;
const ONE_WAY_MS = 35;
/** This is enough for a command, but not for a handshake and a command. */
const SHORT_TIMEOUT_MS = 180;
/** A client keeps up to 64 connections for commands, and as many for long polls. */
const FILES_MAX = 128;
const CLOSE_LIMIT_MS = 5_000;
/** Every connection of a pool may try once, before the first failure is known. */
const OUTAGE_ATTEMPTS_MAX = 64 + (25 * OUTAGE_MS) / 1_000;
const ATTEMPTS_PER_SECOND_MAX = 40;
const COLUMNS = ['library', 'fault', 'TLS', 'failed calls', 'attempts', 'dead connections used', 'files', 'seconds'];

interface Outcome {
  readonly failedCount: number;
  /** The attempts to connect. For a restart, only those during the outage count. */
  readonly attemptCount: number;
  /** Their rate in the second after OUTAGE_MS, when the client knows of the outage. */
  readonly attemptsPerSecond?: number;
}

interface Fault {
  readonly name: string;
  readonly run: (client: ProxiedClient) => Promise<Outcome>;
  readonly attemptsMax: number;
  readonly failedMax?: number;
  readonly limitMs: number;
}

const FAULTS: readonly Fault[] = [
  { name: 'closed connections', run: callAfter((it) => it.proxy.disconnect()), attemptsMax: 6, limitMs: scaled(4_000) },
  {
    name: 'connections that are reset when used',
    run: callAfter((it) => it.proxy.forget({ isReset: true })),
    attemptsMax: 6,
    limitMs: scaled(4_000),
  },
  {
    name: 'silently dropped connections',
    run: callAfter((it) => it.proxy.forget()),
    attemptsMax: 6,
    limitMs: scaled(14_000, { timerMs: 10_000 }),
  },
  {
    name: 'a restart under 1,000 readers',
    run: restartUnderReaders,
    attemptsMax: OUTAGE_ATTEMPTS_MAX,
    limitMs: scaled(60_000),
  },
  {
    name: 'a restart under 1,000 calls',
    run: restartUnderCalls,
    attemptsMax: OUTAGE_ATTEMPTS_MAX,
    limitMs: scaled(60_000),
  },
  // A busy machine can make a few calls miss so short a timeout.
  { name: 'a round trip of 70 ms', run: callFromAfar, attemptsMax: 16, failedMax: 4, limitMs: scaled(15_000) },
];

describe('connections after a burst (long)', function () {
  this.timeout(LIMIT_MS).slow(LIMIT_MS);
  const rows: string[][] = [];

  before(function () {
    if (process.platform !== 'linux') skip(this, 'the open files come from /proc of Linux');
  });

  after(() => {
    console.log(`\n${markdownTable(COLUMNS, rows)}`);
  });

  async function check(client: ProxiedClient, fault: Fault): Promise<void> {
    await client.burst();
    const startMs = performance.now();
    const { failedCount, attemptCount, attemptsPerSecond } = await fault.run(client);
    const tookMs = performance.now() - startMs;
    const deadCount = client.deadConnectionsUsed;
    const dialCount = attemptsPerSecond !== undefined ? (client.library.dialCount ?? 1) : 1;
    const tls = client.node.hasTls ? 'on' : 'off';
    const counts = [failedCount, attemptCount, deadCount, client.addedFileCount];
    rows.push([client.library.name, fault.name, tls, ...counts.map(String), showFixed(tookMs / 1_000, 1)]);
    expect(failedCount, `TLS ${tls}: failed calls\n${client.errorText}`).to.be.at.most(fault.failedMax ?? 0);
    expect(attemptCount, `TLS ${tls}: attempts to connect`).to.be.within(1, fault.attemptsMax * dialCount);
    expect(attemptsPerSecond ?? 0, `TLS ${tls}: attempts a second`).to.be.at.most(ATTEMPTS_PER_SECOND_MAX);
    expect(deadCount, `TLS ${tls}: dead connections that got a call`).to.be.at.most(1);
    expect(tookMs, `TLS ${tls}: the recovery`).to.be.below(fault.limitMs);
    await until(`TLS ${tls}: files are closed`, CLOSE_LIMIT_MS, () => client.addedFileCount <= FILES_MAX || undefined);
  }

  for (const language of LANGUAGES) {
    for (const library of language.connections ?? []) {
      describe(library.name, () => {
        let nodes: BurstNode[] = [];

        before(async function () {
          await prepare(this, language);
          await library.build?.();
          // Readers at 0 wait only until a node's first restart, which moves its counters.
          nodes = [false, true].map((hasTls) => new BurstNode({ hasTls }));
          for (const node of nodes) await node.start();
        });

        after(async () => {
          for (const node of nodes) await node.stop();
        });

        for (const fault of FAULTS) {
          it(`copes with ${fault.name}, with and without TLS`, async () => {
            const runs = nodes.map(async (node) => {
              await using client = await ProxiedClient.start(node, library);
              await check(client, fault);
            });
            await Promise.allSettled(runs);
            await Promise.all(runs);
          });
        }
      });
    }
  }
});

function callAfter(breakConnections: (client: ProxiedClient) => void): Fault['run'] {
  return async (client) => {
    const before = client.proxy.acceptedCount;
    breakConnections(client);
    const failedCount = await client.run('next', { callCount: 5, timeoutMs: 15_000 });
    return { failedCount, attemptCount: client.proxy.acceptedCount - before };
  };
}

async function restartUnderReaders(client: ProxiedClient): Promise<Outcome> {
  const readers = client.run('poll', { callerCount: CROWD_SIZE });
  const first = await Promise.race([readers, client.untilConnected()]);
  expect(first, 'the readers have ended before the restart').to.equal(undefined);
  await client.node.crash();
  const attempts = await attemptsUntilRestart(client);
  await client.wakeReaders(CROWD_SIZE);
  return { failedCount: await readers, ...attempts };
}

async function restartUnderCalls(client: ProxiedClient): Promise<Outcome> {
  await client.node.crash();
  const calls = client.run('next', { callerCount: CROWD_SIZE });
  const attempts = await attemptsUntilRestart(client);
  return { failedCount: await calls, ...attempts };
}

async function attemptsUntilRestart({ proxy, node }: ProxiedClient): Promise<Omit<Outcome, 'failedCount'>> {
  const before = proxy.acceptedCount;
  await pause(OUTAGE_MS);
  const attemptCount = proxy.acceptedCount - before;
  await pause(1_000);
  const attemptsPerSecond = proxy.acceptedCount - before - attemptCount;
  await node.serve();
  return { attemptCount, attemptsPerSecond };
}

/** Counts the failures among 10 calls, after 10 others that may fail while the client connects. */
async function callFromAfar(client: ProxiedClient): Promise<Outcome> {
  const before = client.proxy.acceptedCount;
  client.proxy.apply({ delayMs: { min: ONE_WAY_MS, max: ONE_WAY_MS } });
  client.proxy.disconnect();
  let failedCount = 0;
  for (let at = 0; at < 20; at++) {
    const count = await client.run('next', { timeoutMs: SHORT_TIMEOUT_MS });
    if (at >= 10) failedCount += count;
  }
  return { failedCount, attemptCount: client.proxy.acceptedCount - before };
}
