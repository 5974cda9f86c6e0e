import { systemClock } from '../base/clock.js';
import { type Counter, SeqClient } from '../client/client.js';
import { quietGrpc } from '../rpc/transport.js';
import type { ConnectionArgs, CounterName } from './connection.js';
import { transportOf } from './dial.js';
import { probe } from './inspect.js';

/** Connects a client for the duration of one command. */
export async function connect(args: ConnectionArgs): Promise<SeqClient> {
  quietGrpc();
  await probe(args, systemClock);
  return SeqClient.connect({ endpoints: args.endpoints, timeoutMs: args.timeoutMs, wire: transportOf(args) });
}

export function counterOf(client: SeqClient, name: CounterName): Counter {
  return name.key === undefined ? client.uid(name.uid) : client.key(name.key);
}
