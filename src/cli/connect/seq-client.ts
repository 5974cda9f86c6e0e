import { systemClock } from '../../base/clock.js';
import { refusalOf } from '../../base/errors.js';
import { type Counter, SeqClient } from '../../client/client.js';
import type { ChannelPool } from '../../rpc/client/channel-pool.js';
import { fetchSighting } from '../../admin/histories.js';
import { chooseCluster } from '../../admin/cluster-choice.js';
import type { ConnectionArgs, CounterName } from './connection.js';
import { transportOf } from './dial.js';
import { withPool } from './inspect.js';

/** How long a silent endpoint can delay a command, only for the sake of a warning. */
const WARNING_LIMIT_MS = 500;

/** Connects a client for the duration of one command, and warns of endpoints that belong to another history. */
export function connect(args: ConnectionArgs): Promise<SeqClient> {
  return withPool(args, async (pool) => {
    const [client] = await Promise.all([
      SeqClient.connect({ endpoints: args.endpoints, timeoutMs: args.timeoutMs, wire: transportOf(args) }),
      // The client waits longer for a majority, and reports it if there is none.
      warnOfOtherHistories(args, pool).catch(refusalOf),
    ]);
    return client;
  });
}

export function counterOf(client: SeqClient, name: CounterName): Counter {
  return name.key === undefined ? client.uid(name.uid) : client.key(name.key);
}

async function warnOfOtherHistories(args: ConnectionArgs, pool: ChannelPool): Promise<void> {
  if (args.endpoints.length < 2) return;
  const options = { pool, clock: systemClock, timeoutMs: Math.min(WARNING_LIMIT_MS, args.timeoutMs) };
  const sightings = await Promise.all(args.endpoints.map((endpoint) => fetchSighting(endpoint, options)));
  chooseCluster(sightings.flat(), args);
}
