import { ClientCore } from '../../client/core.js';
import { parseClientOptions } from '../../client/options.js';
import { ensureTable, retry } from '../../client/retry.js';
import type { SetConnection } from '../../client/routing/set.js';
import type { Target } from '../../client/routing/table.js';
import type { ExplainCounterRequest } from '../../rpc/gen/seqsvr/v1/inspect.js';
import type { ConnectionArgs, CounterName } from '../connect/connection.js';
import { transportOf } from '../connect/dial.js';

/** Runs `work` with the routing of a client, for a command that calls the owners of counters itself. */
export async function withRouting<Result>(
  args: ConnectionArgs,
  work: (core: ClientCore) => Promise<Result>,
): Promise<Result> {
  const { endpoints, timeoutMs } = args;
  // The command's own connection reports the endpoints of other clusters.
  const options = { endpoints, timeoutMs, wire: transportOf(args), onWarning: () => undefined };
  const core = new ClientCore(parseClientOptions(options));
  try {
    return await work(core);
  } finally {
    await core.close();
  }
}

/** Returns the set of a counter, or else that of the endpoints, with its routing table. Throws like a client's call. */
export async function setOf(core: ClientCore, target?: Target): Promise<SetConnection> {
  let set = core.sets.home;
  await core.calls.uncounted(async (scope) => {
    if (target !== undefined) set = await core.sets.connectionFor(target, scope);
    await retry(set.deps, scope, () => ensureTable(set.deps, scope));
  });
  return set;
}

export function counterToWire({ uid, key }: CounterName): NonNullable<ExplainCounterRequest['counter']> {
  return key === undefined ? { $case: 'uid', value: uid } : { $case: 'key', value: key };
}
