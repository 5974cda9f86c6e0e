import { assert } from '../../base/assert.ts';
import { sleep } from '../../base/clock.ts';
import { SeqError } from '../../base/errors.ts';
import { showId } from '../delay-warnings.ts';
import { DeviceReader } from './device-reader.ts';
import { type Device, type FeedParts, onStop, stopErrorOf } from './parts.ts';

const ASK_EVERY_MS = 200;
export const PRESENT_WAIT_MAX_MS = 60_000;

/** Serves one call of present(). */
export async function findPresent<Row, Id>(feed: FeedParts<Row, Id>, device: Device<Row, Id>): Promise<string> {
  const { clock } = feed;
  const reader = new DeviceReader(feed, device);
  const endMs = clock.nowMs() + PRESENT_WAIT_MAX_MS;
  const detach = onStop(feed, device.signal, () => reader.end(stopErrorOf(feed, device.signal)));
  try {
    for (let first = reader.heard; clock.nowMs() < endMs; await sleep(clock, ASK_EVERY_MS, reader.ended)) {
      await reader.ask();
      await reader.raise();
      first ??= reader.heard;
      assert(first !== undefined, 'a reader that has asked has an answer');
      const resume = reader.resumeAtPresent(first);
      if (resume !== undefined) return resume;
    }
    const cause = `the mark or the stable number of ${showId(device.id)} has not moved`;
    throw new SeqError('TIMEOUT', `${cause} within ${PRESENT_WAIT_MAX_MS} ms`, { definite: true });
  } finally {
    detach();
    reader.end();
  }
}
