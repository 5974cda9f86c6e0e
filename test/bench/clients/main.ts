// A client process. Its connections stay open between the loads that use them.
import { quietGrpc } from '../../../src/rpc/transport.ts';
import { pause } from '../../harness/until.ts';
import { answerParent } from '../child.ts';
import { openLoop, type OpenLoad } from '../wire/open-loop.ts';
import { closedLoop } from './closed-loop.ts';
import { type ClientOptions, type Connection, connect } from './connections.ts';

interface Clients extends ClientOptions {
  readonly clientCount: number;
  readonly counterCount: number;
}

/** The reply is the number of calls. */
export interface ClosedOrder extends Clients {
  readonly seconds: number;
}

/** The reply is the measured time. */
export interface OpenOrder extends Clients {
  readonly load: OpenLoad;
}

const opened = new Map<string, Connection[]>();

quietGrpc();
answerParent(async (order: ClosedOrder | OpenOrder) => {
  const { callers, counterCount } = order;
  const connections = await connectionsOf(order);
  if ('seconds' in order) return closedLoop(connections, { callers, counterCount, end: pause(order.seconds * 1_000) });
  return openLoop(() => connections[0]!.call(Math.floor(Math.random() * counterCount)), order.load);
});

async function connectionsOf({ target, callers, method, root, clientCount }: Clients): Promise<Connection[]> {
  const key = JSON.stringify([target, callers, method, root, clientCount]);
  const connections =
    opened.get(key) ??
    (await Promise.all(Array.from({ length: clientCount }, () => connect({ target, callers, method, root }))));
  opened.set(key, connections);
  return connections;
}
