import { inspect } from 'node:util';
import { expect } from 'chai';
import { encode, type Value } from '../../harness/interfaces/resp.ts';
import { until } from '../../harness/until.ts';
import type { Port } from './cluster.ts';
import { connectRedis } from './redis-commands.ts';

const MESSAGE_LIMIT_MS = 30_000;

export interface Subscription {
  readonly protocol: 2 | 3;
  readonly kind: 'key' | 'uid';
  /** The name of an unused counter. */
  readonly name: string;
}

/** Checks the replies and messages of both channels of a counter, in the form that release 0.4.0 documents. */
export async function checkSubscription(port: Port, { protocol, kind, name }: Subscription): Promise<void> {
  const [writer, reader] = [connectRedis(port), connectRedis(port)];
  const [stable, early, invalid] = [`stable:${kind}:${name}`, `early:${kind}:${name}`, 'stable:uid:x'];
  const send = (...words: string[]) => reader.socket.write(encode(...words));
  const reserve = async () => ((await writer.call('SEQ.RESERVE', kind, name)) as string[])[0]!;
  const received = () => reader.unasked.map(withoutErrorText);
  const receives = (...values: Value[]) =>
    until('the subscriber receives its replies and messages', MESSAGE_LIMIT_MS, () => {
      expect(received(), inspect(received())).to.include.deep.members(values);
      return true;
    });
  try {
    await reader.call('HELLO', protocol);
    await writer.call('SEQ.SETTLE', await reserve(), 1);
    send('SUBSCRIBE', stable, early);
    await receives(['subscribe', stable, 1n], ['subscribe', early, 2n]);
    await receives(['message', stable, '1'], ['message', early, '1 1']);
    const open = await reserve();
    await writer.call('SEQ.SETTLE', await reserve(), 1);
    await receives(['message', early, '1 3']);
    await writer.call('SEQ.CANCEL', open);
    await receives(['message', stable, '3'], ['message', early, '3 3']);
    send('PING');
    send('UNSUBSCRIBE', stable);
    send('UNSUBSCRIBE');
    send('SUBSCRIBE', invalid);
    await receives(protocol === 2 ? ['pong', ''] : 'PONG', ['unsubscribe', stable, 1n], ['unsubscribe', early, 0n]);
    await receives(['message', invalid, 'error INVALID_ARGUMENT']);
  } finally {
    for (const { socket } of [writer, reader]) socket.destroy();
  }
}

/** An error message keeps only its code, because its other words may change. */
function withoutErrorText(value: Value): Value {
  if (typeof value === 'string') return value.replace(/^(error [A-Z_]+) .*/, '$1');
  return Array.isArray(value) ? value.map(withoutErrorText) : value;
}
