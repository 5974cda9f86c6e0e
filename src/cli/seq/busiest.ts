import { systemClock } from '../../base/clock.ts';
import { formatDuration } from '../../base/duration.ts';
import { refusalOf, SeqError } from '../../base/errors.ts';
import { quoteIfNeeded } from '../../base/quote.ts';
import type { ClientCore } from '../../client/core.ts';
import type { SetConnection } from '../../client/routing/set.ts';
import { EXIT } from '../../daemon/exit.ts';
import { isLoopback } from '../../model/address.ts';
import { toUid } from '../../model/ids.ts';
import type { Channel } from '../../rpc/client/channel.ts';
import { AdminServiceService as Admin, type GatewayStatus } from '../../rpc/gen/seqsvr/v1/admin.ts';
import { InspectServiceService as Inspect, type SampleCallsResponse } from '../../rpc/gen/seqsvr/v1/inspect.ts';
import { ATTEMPT_LIMIT_MS, isDenied } from '../../admin/cluster-search.ts';
import type { ConnectionArgs, CounterName } from '../connect/connection.ts';
import { setOf } from '../connect/client-core.ts';
import { type ClusterSession, withSession } from '../connect/session.ts';
import { counterToWire } from './explanation.ts';
import { type Output, print } from '../print/output.ts';
import { renderTable, type TableColumn } from '../print/table.ts';

/** Without `-o wide`, a list of all counters shows this many busiest callers of each, and as many plain ones. */
const CALLERS_SHOWN_MAX = 3;
/** A sample leaves this much of --timeout to the answers, or half of what is left if that is less. */
const ANSWER_MS = 500;

/** The sum of the callers that a node has not kept apart. */
const OTHERS = 'others';

export interface BusiestArgs extends ConnectionArgs {
  /** `undefined` samples all counters. */
  readonly counter: CounterName | undefined;
  readonly forMs: number;
  readonly count: number;
}

interface CallTotals {
  calls: number;
  numbers: number;
  plainNumbers: number;
  /** Settles and cancels. */
  settles: number;
}
type BusyCaller = CallTotals & { readonly caller: string };
type BusyCounter = CounterName & CallTotals & { readonly callers: readonly BusyCaller[] };

/** A process to ask. */
interface SampledNode {
  readonly name: string;
  readonly channel: Channel;
}

/** `seqctl seq busiest` samples the calls at every AllocSvr and gateway at once. */
export async function seqBusiest(args: BusiestArgs, output: Output): Promise<number> {
  const { counter, count, isTimeoutGiven } = args;
  let { forMs } = args;
  const warnings: string[] = [];
  const samples = await withSession(args, async (session) => {
    const sets = await setsOf(await session.newClientCore(), { warnings, timeoutMs: session.leftMs / 3 });
    const gateways = await gatewaysOf(sets, session);
    const { leftMs } = session;
    if (isTimeoutGiven) forMs = Math.min(forMs, Math.ceil(Math.max(leftMs - ANSWER_MS, leftMs / 2)));
    if (forMs < args.forMs) warnings.push(`--timeout shortened the sample to ${formatDuration(forMs)}`);
    const timeoutMs = isTimeoutGiven ? leftMs : forMs + leftMs;
    const request = { forMs, counter: counter && counterToWire(counter) };
    const ask = async ({ name, channel }: SampledNode): Promise<SampleCallsResponse | SeqError> =>
      channel.call(Inspect.sampleCalls, request, { timeoutMs }).catch((error: unknown) => {
        const refusal = refusalOf(error);
        return refusal.with({ message: `${name} was not sampled: ${refusal.message}` });
      });
    const answers = await Promise.all([...sets.flatMap(ownersOf), ...gateways].map(ask));
    for (const { channel } of gateways) channel.close();
    const errors = answers.filter((answer) => answer instanceof SeqError);
    if (errors.length === answers.length)
      throw errors.find(isDenied) ?? errors[0] ?? new SeqError('UNAVAILABLE', 'no AllocSvr has registered');
    warnings.push(...errors.map(({ message }) => message));
    return answers.filter((answer): answer is SampleCallsResponse => !(answer instanceof SeqError));
  });
  const { counters, unsampled } = mergeSamples(samples);
  if (samples.every(({ isGateway }) => isGateway))
    warnings.push('only this gateway was sampled; to sample all nodes, name a store or an AllocSvr as the endpoint');
  for (const node of unsampled)
    warnings.push(`${node} hides its callers; if it is a gateway with a gRPC port, name that port as the endpoint`);
  const shown = counters.slice(0, count);
  const callerMax = counter === undefined && args.output !== 'wide' ? CALLERS_SHOWN_MAX : Number.POSITIVE_INFINITY;
  const rows = shown.flatMap((busy) => rowsOf(busy, callerMax));
  print(output, args.output, {
    kind: 'BusiestCounters',
    body: { sampledMs: forMs, nodes: samples.map(({ node }) => node), counters: shown, warnings },
    table: rows.length === 0 ? `no calls in ${formatDuration(forMs)}\n` : renderTable(COLUMNS, rows),
  });
  for (const warning of warnings) output.talk(`warning: ${warning}`);
  return EXIT.ok;
}

/** A set that is down does not hide the calls of the others. */
async function setsOf(
  core: ClientCore,
  { warnings, timeoutMs }: { readonly warnings: string[]; readonly timeoutMs: number },
): Promise<SetConnection[]> {
  const { home } = core.sets;
  const others = await Promise.all(
    core.sets.map.sets.map(({ name, firstUid }) =>
      setOf(core, toUid(firstUid), timeoutMs).catch((error: unknown) => {
        warnings.push(`set ${name} was not sampled: ${refusalOf(error).message}`);
        return home;
      }),
    ),
  );
  return [...new Set([home, ...others])];
}

function ownersOf(set: SetConnection): SampledNode[] {
  return (set.cache.table?.allocs ?? []).map(({ id, address }) => ({ name: id, channel: set.channelTo(address) }));
}

/** Connects to the gateways that have checked in with a store. The owners still count the calls of all others. */
async function gatewaysOf(sets: readonly SetConnection[], { wire, leftMs }: ClusterSession): Promise<SampledNode[]> {
  const timeoutMs = Math.min(ATTEMPT_LIMIT_MS, leftMs / 3);
  const askStore = async (set: SetConnection, address: string): Promise<GatewayStatus[]> => {
    const status = await set.channelTo(address).call(Admin.getStatus, {}, { timeoutMs }).catch(refusalOf);
    const listed = status instanceof SeqError ? [] : (status.vitals?.gateways ?? []);
    // A loopback address on another machine leads to something else here.
    return listed.filter(({ grpcAddress }) => grpcAddress && (isLoopback(address) || !isLoopback(grpcAddress)));
  };
  const asked = sets.flatMap((set) => (set.cache.table?.stores ?? []).map(({ address }) => askStore(set, address)));
  const byAddress = new Map((await Promise.all(asked)).flat().map((gateway) => [gateway.grpcAddress ?? '', gateway]));
  return [...byAddress].map(([via, { name, advertise }]) => ({
    name: `${name} at ${via}`,
    channel: wire.channel({ address: advertise ?? via, via, clock: systemClock }),
  }));
}

/**
 * Adds up the samples, busiest counter first. A forwarded call counts at the node that its caller reached. If that node
 * is among the `unsampled`, the call counts at its owner instead.
 */
export function mergeSamples(samples: readonly SampleCallsResponse[]): {
  readonly counters: BusyCounter[];
  readonly unsampled: ReadonlySet<string>;
} {
  const byNode = new Map(samples.map((sample) => [sample.node, sample]));
  const unsampled = new Set<string>();
  const byCounter = new Map<bigint | string, BusyCaller[]>();
  for (const { counter, callers } of [...byNode.values()].flatMap(({ counters }) => counters)) {
    for (const { caller, forwarder, callCount, numberCount, plainCount, settleCount } of callers) {
      if (counter === undefined || byNode.has(forwarder)) continue;
      if (forwarder !== '') unsampled.add(forwarder);
      const counts = { calls: callCount, numbers: numberCount, plainNumbers: plainCount, settles: settleCount };
      byCounter.getOrInsert(counter.value, []).push({ caller: caller || OTHERS, ...counts });
    }
  }
  const counters = [...byCounter].map(([name, known]): BusyCounter => {
    // A reply has the caller only as text. Its connections to different nodes differ in the port.
    const byHost = joinBy(known, ({ caller, plainNumbers }) => `${plainNumbers > 0} ${caller.replace(/:\d+$/, '')}`);
    const callers = joinBy(byHost, ({ caller }) => caller).sort(
      (one, other) => byCalls(one, other) || byPlainNumbers(one, other),
    );
    return { ...(typeof name === 'string' ? { key: name } : { uid: name }), ...sumOf(callers), callers };
  });
  return { counters: counters.sort(byCalls), unsampled };
}

/** Adds up the callers of each group, under the name of its busiest one. */
function joinBy(callers: readonly BusyCaller[], groupOf: (caller: BusyCaller) => string): BusyCaller[] {
  const groups = new Map<string, BusyCaller>();
  for (const one of [...callers].sort(byCalls)) {
    const busier = groups.get(groupOf(one));
    groups.set(groupOf(one), busier === undefined ? one : { caller: busier.caller, ...sumOf([busier, one]) });
  }
  return [...groups.values()];
}

function sumOf(all: readonly CallTotals[]): CallTotals {
  const sum = (field: keyof CallTotals): number => all.reduce((total, counts) => total + counts[field], 0);
  return { calls: sum('calls'), numbers: sum('numbers'), plainNumbers: sum('plainNumbers'), settles: sum('settles') };
}

function byCalls(one: CallTotals, other: CallTotals): number {
  return other.calls - one.calls;
}

function byPlainNumbers(one: CallTotals, other: CallTotals): number {
  return other.plainNumbers - one.plainNumbers;
}

type BusyRow = BusyCaller & { readonly counter: string };

const COLUMNS: readonly TableColumn<BusyRow>[] = [
  { title: 'COUNTER', cell: ({ counter }) => counter },
  { title: 'CALLS', cell: ({ calls }) => String(calls) },
  { title: 'NUMBERS', cell: ({ numbers }) => String(numbers) },
  { title: 'PLAIN', cell: ({ plainNumbers }) => String(plainNumbers) },
  {
    title: 'UNSETTLED',
    cell: ({ numbers, plainNumbers, settles }) => String(Math.max(0, numbers - plainNumbers - settles)),
  },
  { title: 'CALLER', cell: ({ caller }) => caller },
];

/** Returns a row for each of the busiest callers, and a last one with the sum of the others. */
export function rowsOf({ key, uid, callers }: BusyCounter, callerMax: number): BusyRow[] {
  const counter = key === undefined ? `uid ${uid}` : `key ${quoteIfNeeded(key)}`;
  const named = callers.filter(({ caller }) => caller !== OTHERS);
  // A single plain number delays readers, so its caller must not hide behind busier ones.
  const plain = named.filter(({ plainNumbers }) => plainNumbers > 0).sort(byPlainNumbers);
  const shown = new Set([...named.slice(0, callerMax), ...plain.slice(0, callerMax)]);
  const rest = callers.filter((caller) => !shown.has(caller));
  const others = rest.length > 1 ? [{ caller: OTHERS, ...sumOf(rest) }] : rest;
  return [...shown, ...others].map((caller) => ({ counter, ...caller }));
}
