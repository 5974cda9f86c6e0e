import type { Device } from './device.ts';

/** A message that the demo has sent. */
export interface Sent {
  readonly id: string;
  readonly seq: bigint;
  readonly text: string;
  readonly isRead: boolean;
}

/** Returns what is wrong with the devices of one user. The first of `sent` was stored before the others were sent. */
export function findProblems(devices: readonly Device[], sent: readonly Sent[]): string[] {
  const sentIds = new Set(sent.map(({ id }) => id));
  const orderOn = ({ messages }: Device): string[] => messages.map(({ id }) => id).filter((id) => sentIds.has(id));
  return devices.flatMap((device) => {
    const texts = new Map(device.messages.map(({ id, text }) => [id, text]));
    const missed = sent.filter(({ id, text }) => texts.get(id) !== text);
    if (missed.length > 0) return missed.map(({ seq, text }) => `${device.name} misses number ${seq}, '${text}'`);
    const order = orderOn(device);
    if (order[0] !== sent[0]?.id || order.join() !== orderOn(devices[0] ?? device).join())
      return `${device.name} shows another order`;
    const unreadIds = new Set(device.unread.map(({ id }) => id));
    return sent
      .filter(({ id, isRead }) => unreadIds.has(id) === isRead)
      .map(({ text }) => `${device.name} counts '${text}' wrongly`);
  });
}
