import { SeqClient } from '../../../../src/client/client.js';
import type { Driver } from './driver.js';

/** Our own client, as an application has it. `frame` above 1: nextMany of so many uids. */
export async function openSeqsvr({ endpoints, frame }: { readonly endpoints: readonly string[]; readonly frame: number }): Promise<Driver> {
  const client = await SeqClient.connect({ endpoints });
  const blank = Array.from({ length: frame }, () => 0);
  const nextMany = (draw: () => number): Promise<void> => {
    const uids = blank.slice();
    for (let at = 0; at < frame; at += 1) uids[at] = draw();
    return client.nextMany(uids).then(throwFirstError);
  };
  return {
    opsPerCall: frame,
    call: frame === 1 ? (draw) => client.next(draw()) : nextMany,
    close: () => client.close(),
  };
}

/** Builds the key and its counter for every call, as a request handler does. */
export async function openKeys({ endpoints }: { readonly endpoints: readonly string[] }): Promise<Driver> {
  const client = await SeqClient.connect({ endpoints });
  return { opsPerCall: 1, call: (draw) => client.key(`inbox/${draw()}`).next(), close: () => client.close() };
}

/** One operation is a whole write: reserve, store and settle. */
export async function openWrite({ endpoints }: { readonly endpoints: readonly string[] }): Promise<Driver> {
  const client = await SeqClient.connect({ endpoints });
  return { opsPerCall: 1, call: (draw) => client.uid(draw()).write(() => undefined), close: () => client.close() };
}

export function throwFirstError(items: readonly (bigint | Error)[]): void {
  for (const item of items) if (typeof item !== 'bigint') throw item;
}
