import { isoTime } from '../../base/clock.js';
import { readTls } from '../../daemon/tls-files.js';
import { isExpiring, lifetimesIn, renewalOf } from '../../rpc/auth/expiry.js';
import type { NodeAnswer } from '../../telemetry/cluster-health.js';
import type { DialFiles } from '../connection.js';

/**
 * Describes the expiring certificates that nodes and gateways report, and those in the operator's own files. Each
 * sentence covers those with one date and one remedy.
 */
export function expiryWarnings(
  answers: readonly NodeAnswer[],
  { tls, wallMs }: { readonly tls: DialFiles | undefined; readonly wallMs: number },
): string[] {
  const files = tls && readTls(tls);
  const own = [...lifetimesIn(files?.cert), ...lifetimesIn(files?.ca)].filter((each) => isExpiring(each, wallMs));
  const reported = answers
    .flatMap(({ status }) => [status, ...(status?.vitals?.gateways ?? [])])
    .flatMap((node) => node?.expiring?.certificates ?? [])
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
