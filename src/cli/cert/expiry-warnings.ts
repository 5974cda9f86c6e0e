import { isoTime } from '../../base/clock.ts';
import { readTls } from '../../daemon/tls-files.ts';
import { isExpiring, lifetimesIn, renewalOf } from '../../rpc/auth/expiry.ts';
import type { ExpiringCertificate } from '../../rpc/gen/seqsvr/v1/admin.ts';
import type { NodeAnswer } from '../../admin/cluster-health.ts';
import type { DialFiles } from '../connect/connection.ts';

/** Nodes report the time that is left on their own clocks, so only a larger difference shows another certificate. */
const CLOCK_SKEW_MAX_MS = 3_600_000;

/**
 * Describes the expiring certificates that nodes and gateways report, and those in the operator's own files. Each
 * sentence covers those with one date and one remedy.
 */
export function expiryWarnings(
  answers: readonly NodeAnswer[],
  { tls, wallMs }: { readonly tls: DialFiles | undefined; readonly wallMs: number },
): string[] {
  const inFiles = tls === undefined ? [] : Object.values(lifetimesIn(readTls(tls))).flat();
  const own = inFiles.filter((each) => !each.isSpare && isExpiring(each, wallMs));
  const reported = answers
    .flatMap(({ status }) => [status, ...(status?.vitals?.gateways ?? [])])
    .flatMap((node) => node?.expiring?.certificates ?? [])
    .filter((certificate) => !wasRenewed(certificate, answers, wallMs))
    .map(({ holder, endUnixMs }) => ({ holder, toMs: Number(endUnixMs) }));
  const groups = new Map<string, { readonly when: string; readonly renewal: string; readonly holders: Set<string> }>();
  for (const { holder, toMs } of [...own, ...reported].sort((one, other) => one.toMs - other.toMs)) {
    const when = `${toMs <= wallMs ? 'expired' : 'will expire'} on ${isoTime(toMs).slice(0, 10)}`;
    const renewal = renewalOf(holder);
    const holders = groups.get(when + renewal)?.holders ?? new Set();
    groups.set(when + renewal, { when, renewal, holders: holders.add(holder) });
  }
  return [...groups.values()].map(
    ({ when, renewal, holders }) =>
      `the certificate${holders.size > 1 ? 's' : ''} of ${[...holders].sort().join(', ')} ${when}: ${renewal}`,
  );
}

/** A renewed caller need not return to every node, so some still remember its former certificate. */
function wasRenewed(
  { holder, endUnixMs, isDisconnected }: ExpiringCertificate,
  answers: readonly NodeAnswer[],
  wallMs: number,
): boolean {
  const secondsLeft = answers.flatMap(({ status }) => status?.vitals?.certificateSecondsLeft[`caller:${holder}`] ?? []);
  return isDisconnected && wallMs + 1_000 * Math.max(...secondsLeft) > Number(endUnixMs) + CLOCK_SKEW_MAX_MS;
}
