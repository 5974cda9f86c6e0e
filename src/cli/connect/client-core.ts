import { systemClock } from '../../base/clock.ts';
import { CallScope, ensureTable, retry } from '../../client/retry.ts';
import type { SeqClientOptions } from '../../client/client.ts';
import { ClientCore } from '../../client/core.ts';
import { parseClientOptions } from '../../client/options.ts';
import type { SetConnection } from '../../client/routing/set.ts';
import type { Target } from '../../client/routing/table.ts';

/** Does SeqClient.connect() for the core of a client, whose routing a command can use. */
export async function connectCore(options: SeqClientOptions): Promise<ClientCore> {
  const core = new ClientCore(parseClientOptions(options));
  const { deps } = core.sets.home;
  try {
    await core.calls.uncounted((scope) => retry(deps, scope, () => ensureTable(deps, scope)));
  } catch (error) {
    await core.close();
    throw error;
  }
  return core;
}

/** Returns the set of a counter, with its routing table. Throws like a client's call. */
export async function setOf(core: ClientCore, target: Target, timeoutMs: number): Promise<SetConnection> {
  const scope = new CallScope({ clock: systemClock, timeoutMs, signal: undefined, spentMs: 0 });
  try {
    const set = await core.sets.connectionFor(target, scope);
    await retry(set.deps, scope, () => ensureTable(set.deps, scope));
    return set;
  } finally {
    scope.end();
  }
}
