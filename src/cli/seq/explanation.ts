import { budgetOf, sleep, systemClock } from '../../base/clock.ts';
import { refusalOf, SeqError } from '../../base/errors.ts';
import type { ClientCore } from '../../client/core.ts';
import type { Target } from '../../client/routing/table.ts';
import { DELAYS_KEPT_MS, SLOW_WRITE_MS } from '../../model/stable.ts';
import type { Channel } from '../../rpc/client/channel.ts';
import type { ChannelPool } from '../../rpc/client/channel-pool.ts';
import {
  type ExplainCounterRequest,
  type ExplainCounterResponse,
  InspectServiceService as Inspect,
} from '../../rpc/gen/seqsvr/v1/inspect.ts';
import { setOf } from '../connect/client-core.ts';
import type { CounterName } from '../connect/connection.ts';

/** A dead node may delay the command by at most this long. */
const CALL_LIMIT_MS = 1_500;
/** An ordinary write ends sooner. An older reservation is looked at again once it would count as a delay. */
const DOUBTFUL_AGE_MS = 100;

export interface Explanations {
  /** The owner's answer. */
  readonly present: ExplainCounterResponse;
  /** The past delays at the other AllocSvrs. They are asked only if the counter has moved recently. */
  readonly former: readonly ExplainCounterResponse[];
}

/** Asks what holds a counter back, and what did so earlier. Returns the error if the owner gives no answer. */
export async function fetchExplanations(
  name: CounterName,
  { core, pool, timeoutMs }: { readonly core: ClientCore; readonly pool: ChannelPool; readonly timeoutMs: number },
): Promise<Explanations | SeqError> {
  const leftMs = budgetOf(timeoutMs, systemClock);
  const counter = counterToWire(name);
  const ask = (channel: Channel, isPastOnly = false): Promise<ExplainCounterResponse> =>
    channel.call(Inspect.explainCounter, { counter, isPastOnly }, { timeoutMs: Math.min(CALL_LIMIT_MS, leftMs()) });
  try {
    const target = counter.value as Target;
    const set = await setOf(core, target, Math.ceil(leftMs()));
    const address = set.cache.pick(target);
    if (address === undefined) return new SeqError('UNAVAILABLE', 'the counter has no owner at the moment');
    const askOwner = async (): Promise<ExplainCounterResponse> => {
      const answer = await ask(set.channelTo(address)).catch(refusalOf);
      if (!(answer instanceof SeqError)) return answer;
      // A gateway and a former owner name the owner.
      if (answer.redirect === undefined) throw answer;
      return ask(pool.to(answer.redirect.address));
    };
    let present = await askOwner();
    const ageMs = present.reservation?.ageMs ?? 0;
    if (ageMs >= DOUBTFUL_AGE_MS && ageMs < SLOW_WRITE_MS && leftMs() > SLOW_WRITE_MS)
      present = await sleep(systemClock, SLOW_WRITE_MS - ageMs + 1).then(askOwner);
    const allocs = present.knownForMs === DELAYS_KEPT_MS ? [] : (set.cache.table?.allocs ?? []);
    const others = allocs.filter((alloc) => alloc.id !== present.owner && alloc.address !== address);
    const answers = await Promise.all(others.map((alloc) => ask(set.channelTo(alloc.address), true).catch(refusalOf)));
    // The verdict says that earlier delays may be missing, which covers the nodes that did not answer.
    return { present, former: answers.flatMap((answer) => (answer instanceof SeqError ? [] : answer)) };
  } catch (error) {
    return refusalOf(error);
  }
}

export function counterToWire({ uid, key }: CounterName): NonNullable<ExplainCounterRequest['counter']> {
  return key === undefined ? { $case: 'uid', value: uid } : { $case: 'key', value: key };
}
