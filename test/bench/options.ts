import { parseArgs } from 'node:util';

export const PARTS = [
  'rest',
  'layouts',
  '1x1',
  '50x1',
  '50x8',
  '1x256',
  'write',
  'notify',
  'redis',
  'http',
  'previous',
  'features',
  'go',
  'asyncio',
  'threads',
  'gevent',
  'java',
  'forwarded',
  'busy-counter',
  'pipelines',
  'tls',
  'recommended',
  'wire',
  'turns',
  'chores',
  'tail',
  'client-tail',
  'online',
  'online-redis',
  'online-turns',
  'new-clients',
  'connections',
  'memory',
  'growth',
] as const;
export type Part = (typeof PARTS)[number];

export interface BenchOptions {
  readonly parts: readonly Part[];
  /** Measures only what the guards of the parts need, and fails unless each of them was measured. */
  readonly isGuardRun: boolean;
  /** The sizes of cluster that the loads run on. */
  readonly allocs: readonly number[];
  /** Measures only the table that compares the small cluster with a spread one. */
  readonly isSmallRun: boolean;
  readonly rounds: number;
  /** The rounds of the loads whose rates and CPU times are compared with a baseline, and those of growth. */
  readonly loadRounds: number;
  /** The length of one load in one round. */
  readonly seconds: number;
  readonly longRounds: number;
  readonly tailMinutes: number;
  /** The version whose servers run instead of this build's. */
  readonly release: string | undefined;
  /** Prints what ran in the longest turns of the background tasks. */
  readonly isTraced: boolean;
  /** The file for all samples. */
  readonly json: string | undefined;
}

const ROUNDS = 5;
/** A single round of a load varies by a quarter. With this many, its ratios repeat within about 20 %. */
const LOAD_ROUNDS = 15;
const SECONDS = 1.5;
const LONG_ROUNDS = 3;
const TAIL_MINUTES = 5;
const TAIL_MINUTES_MAX = 60;
const ROUNDS_MAX = 20;
/** A capture of the wire must fit into memory. */
const SECONDS_MAX = 10;
const SHAPES: readonly Part[] = ['1x1', '50x1', '50x8', '1x256'];
const SMALL: readonly Part[] = [...SHAPES, 'redis', 'notify'];
export const GUARDED_PARTS = [
  'rest',
  '1x1',
  '50x1',
  '1x256',
  'write',
  'redis',
  'http',
  'previous',
  'go',
  'asyncio',
  'forwarded',
  'pipelines',
  'chores',
  'online',
  'online-redis',
  'online-turns',
  'connections',
  'memory',
  'growth',
] as const satisfies readonly Part[];

export const USAGE = `usage: npm run bench [-- OPTION...]
  --only PART[,...]  ${SHAPES.join(', ')}: clients x callers each, with the Node client
                     rest: a cluster without callers, beside etcd
                     layouts: serve beside dev, and combined processes beside separate ones
                     write: write() beside next()
                     notify: a write and its notification, on the small cluster and on a spread one
                     redis, http: those ports, at the owner and through a gateway
                     previous: the CPU time of calls, beside the newest release
                     features: every feature through every interface, on one node and on three machines
                     go, asyncio, threads, gevent, java: those libraries with many callers and with one,
                       beside the newest release and the fastest clients of Redis
                     forwarded: the libraries through a gateway that is 5 ms from the owner, beside 0.9.0
                     busy-counter: bursts for one counter through that gateway, beside 0.9.0 and 0.10.0
                     pipelines: the server's CPU time for a write and an idle poll, beside INCR
                     tls: the Node client and both ports with TLS
                     recommended: rate and latency of init --hosts --tls, beside replicated Redis with TLS
                     wire: latency on the wire; needs gcc, tcpdump and the privilege to capture
                     turns: the longest turn of an AllocSvr's event loop
                     chores: the longest turn of each background task
                     tail, client-tail: the latency of INCR, or of the Node client, during background tasks
                     online, online-redis: a restart and a crash with many devices, in Node and in Go
                     online-turns: the longest turn meanwhile, beside the newest release
                     new-clients: the cost of a Node client that makes one call
                     connections, memory, growth: idle connections, a counter, ten times the size
  --guards           all guards, and only the measurements that they need; with --only, those of its parts
                     (${GUARDED_PARTS.join()})
  --small            only the table of the small cluster, as init --hosts writes it, after a failover
  --allocs 1|3       only the loads on one AllocSvr, or only those on three
  --rounds N         how often each part is measured
                     (default ${LOAD_ROUNDS} for loads and growth, ${LONG_ROUNDS} for tails, features and
                     beside a release, else ${ROUNDS})
  --seconds S        the length of one measurement (default ${SECONDS})
  --minutes M        the same for the tails (default ${TAIL_MINUTES})
  --release VERSION  runs the servers of that release instead, in all parts but layouts and turns
  --trace            prints what ran in the longest turns of background tasks, which makes them longer
  --quick            one round, and without --only just ${SHAPES.join(', ')}
  --json FILE        writes every round there
The exit code is 0 if everything was measured and its guards hold, 1 if not, and 2 for a bad option.`;

/** Returns undefined for --help. Throws for a bad option. */
export function parseOptions(args: readonly string[]): BenchOptions | undefined {
  const [text, flag] = [{ type: 'string' }, { type: 'boolean', default: false }] as const;
  const { values } = parseArgs({
    args: [...args],
    options: {
      only: text,
      allocs: text,
      rounds: text,
      seconds: text,
      minutes: text,
      release: text,
      trace: flag,
      json: text,
      guards: flag,
      small: flag,
      quick: flag,
      help: flag,
    },
  });
  if (values.help) return undefined;
  const rounds = Number(values.rounds ?? (values.quick ? 1 : ROUNDS));
  const seconds = Number(values.seconds ?? SECONDS);
  if (!Number.isInteger(rounds) || rounds < 1 || rounds > ROUNDS_MAX)
    throw new Error(`--rounds must be a whole number in [1, ${ROUNDS_MAX}], got ${values.rounds}`);
  if (!(seconds >= 0.1 && seconds <= SECONDS_MAX))
    throw new Error(`--seconds must be in [0.1, ${SECONDS_MAX}], got ${values.seconds}`);
  const tailMinutes = Number(values.minutes ?? TAIL_MINUTES);
  if (!(tailMinutes >= 0.1 && tailMinutes <= TAIL_MINUTES_MAX))
    throw new Error(`--minutes must be in [0.1, ${TAIL_MINUTES_MAX}], got ${values.minutes}`);
  const allocs = [1, 3].filter((count) => values.allocs === undefined || values.allocs === String(count));
  if (allocs.length === 0) throw new Error(`--allocs must be 1 or 3, got ${values.allocs}`);
  if (values.guards && (values.small || values.allocs !== undefined))
    throw new Error('--guards must not be combined with --allocs or --small');
  const usual = values.small ? SMALL : values.quick ? SHAPES : PARTS;
  const parts = values.only?.split(',').map(parsePart) ?? (values.guards ? GUARDED_PARTS : usual);
  const loadRounds = values.rounds === undefined && !values.quick ? LOAD_ROUNDS : rounds;
  return {
    parts,
    isGuardRun: values.guards,
    isSmallRun: values.small,
    allocs,
    rounds,
    loadRounds,
    seconds,
    longRounds: values.rounds === undefined && !values.quick ? LONG_ROUNDS : rounds,
    tailMinutes,
    release: values.release,
    isTraced: values.trace,
    json: values.json,
  };
}

function parsePart(name: string): Part {
  const part = PARTS.find((known) => known === name);
  if (part === undefined) throw new Error(`--only must name some of ${PARTS.join(', ')}, got '${name}'`);
  return part;
}
