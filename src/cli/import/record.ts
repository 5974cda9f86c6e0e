import { DEFAULT_ADVANCE_MAX } from '../../alloc/counters/counters.ts';
import { SeqError } from '../../base/errors.ts';
import type { SeqClient } from '../../client/client.ts';
import { SHARED_LEAD_RAISES } from '../../model/ceilings.ts';
import { RANGE_COUNT_MAX } from '../../model/operation.ts';
import type { ImportedSpan } from '../../rpc/gen/seqsvr/v1/log.ts';
import { PlacementServiceService as Placement } from '../../rpc/gen/seqsvr/v1/placement.ts';
import { SPANS_MAX } from '../../store/state/imports.ts';
import { type ClusterSession, counterOf, fetchSections } from '../connect/session.ts';
import { type SetSurvey, type Top, withViews } from './survey.ts';
import { ceilingIn } from '../print/placement-rows.ts';
import type { StoreFinder } from '../../admin/store-finder.ts';
import type { Streams } from '../print/terminal.ts';

/**
 * Advances the highest counters of each section and tells the stores how far that lifted its ceilings, so that a
 * restore does not take the import for traffic. Call it BEFORE the other counters are advanced: they then stay within
 * the window. A failure is only reported, because it makes a later bump larger and never smaller.
 */
export async function recordImport(
  { client, surveys }: { readonly client: SeqClient; readonly surveys: readonly (SetSurvey | SeqError)[] },
  session: ClusterSession,
  { output }: Streams,
): Promise<void> {
  const report = (error: unknown): void => {
    if (!SeqError.is(error)) throw error;
    output.talk(
      'the stores have no record of this import, ' +
        `so 'snapshot restore --bump auto' will take it for traffic: ${error.message}`,
    );
  };
  for (const survey of surveys) {
    if (survey instanceof SeqError) report(survey);
    else if (survey.tops.size > 0) await recordInSet(client, survey, session).catch(report);
  }
}

async function recordInSet(client: SeqClient, survey: SetSurvey, session: ClusterSession): Promise<void> {
  const pool = session.pool.branch();
  // Each finder starts a new timeout.
  const newFinder = (): StoreFinder => session.newFinder({ endpoints: survey.endpoints, pool });
  const list = await fetchSections(newFinder());
  const lifts = withViews(survey, list).flatMap(({ section, view, tops }) => {
    // One counter near the shared ceiling lifts it for all lower ones.
    const nearAt = tops.findIndex(
      ({ to }) => to < ceilingIn(view, undefined) + (SHARED_LEAD_RAISES - 1n) * (list.raiseBy ?? 0n),
    );
    const needed = nearAt < 0 ? tops : tops.slice(0, nearAt + 1);
    return needed
      .map((top) => ({ ...top, section, ceiling: ceilingIn(view, top.slot) }))
      .filter(({ to, ceiling }) => to > ceiling);
  });
  for (let from = 0; from < lifts.length; from += SPANS_MAX) {
    const spans = await Promise.all(lifts.slice(from, from + SPANS_MAX).map((top) => lift(client, top)));
    await newFinder().callLeader((channel, options) => channel.call(Placement.recordImport, { spans }, options));
  }
}

/**
 * Ranges share frames, but an AllocSvr takes them for traffic and opens a wide window. Only the first range of a key
 * that gets an own ceiling is exempt, so everything else uses advance().
 */
async function lift(
  client: SeqClient,
  top: Top & { readonly section: number; readonly ceiling: bigint },
): Promise<ImportedSpan> {
  const { section, slot, ceiling, to } = top;
  const counter = counterOf(client, top.counter);
  const { seq: before } = await counter.current();
  const isOneRange = top.counter.key !== undefined && before < to && to - before <= RANGE_COUNT_MAX;
  if (isOneRange) await counter.nextRange(Number(to - before));
  else
    for (let seq = before; seq < to;)
      seq = await counter.advance(to - seq > DEFAULT_ADVANCE_MAX ? seq + DEFAULT_ADVANCE_MAX : to);
  // Growth up to the counter's own value was traffic.
  return { section, slot, from: before > ceiling ? before : ceiling, to };
}
