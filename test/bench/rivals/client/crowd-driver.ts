import { SeqClient } from '../../../../src/client/client.js';
import type { TargetOf } from '../system.js';
import type { Driver } from './driver.js';
import { throwFirstError } from './seqsvr-driver.js';

/** Clients that take turns, each with its own connections. A call asks for a run of neighbouring uids. */
export async function openCrowd({ endpoints, clientCount, frame }: TargetOf<'crowd'>): Promise<Driver> {
  const clients: SeqClient[] = [];
  while (clients.length < clientCount) clients.push(await SeqClient.connect({ endpoints }));
  const offsets = Array.from({ length: frame }, (_, at) => at);
  let turn = 0;
  return {
    opsPerCall: frame,
    call: (draw) => {
      const first = draw();
      return clients[turn++ % clientCount]!.nextMany(offsets.map((offset) => first + offset)).then(throwFirstError);
    },
    close: async () => {
      await Promise.all(clients.map((client) => client.close()));
    },
  };
}
