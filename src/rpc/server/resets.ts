import type { IncomingHttpHeaders, ServerHttp2Session, ServerHttp2Stream, ServerOptions } from 'node:http2';
import type { Clock } from '../../base/clock.ts';
import { type Rate, TokenBucket } from '../../base/token-bucket.ts';
import { CALLS_PER_ADDRESS_MAX } from './call-limiter.ts';

/** The calls that a connection may reset: all its long polls every second, and four times as many in a burst. */
export const RESET_RATE: Rate = { perSecond: CALLS_PER_ADDRESS_MAX, burst: 4 * CALLS_PER_ADDRESS_MAX };

/** After this many resets in one turn, a connection is not read for a while. Node would read up to 2 MiB of them. */
const RESETS_PER_TURN_MAX = 128;

/**
 * Node's own limits end a connection without telling this process why, and its defaults are below one round of long
 * polls. They lie above RESET_RATE, so that they stop only the frames that it cannot see.
 */
export const NODE_RESET_LIMITS = {
  streamResetBurst: 4 * RESET_RATE.burst,
  streamResetRate: 4 * RESET_RATE.perSecond,
  maxSessionRejectedStreams: RESET_RATE.burst,
} satisfies ServerOptions;

interface ResetOptions {
  readonly clock: Pick<Clock, 'nowMs' | 'defer'>;
  /** Called for each stream that was reset before this process saw it. */
  readonly onEarlyReset: (headers: IncomingHttpHeaders) => void;
  /** Called once in each turn that has more than RESETS_PER_TURN_MAX resets. */
  readonly onBurst: () => void;
  /** Called for each reset above RESET_RATE. */
  readonly onFlood: () => void;
}

/** Counts the streams that a peer resets. It listens on the session, because a reset stream no longer refers to it. */
export function watchStreamResets(session: ServerHttp2Session, options: ResetOptions): void {
  const { clock, onEarlyReset, onBurst, onFlood } = options;
  let turnCount = 0;
  const allowance = new TokenBucket(RESET_RATE, clock.nowMs());
  const take = (count: number): void => {
    if (allowance.waitMs(clock.nowMs()) > 0) onFlood();
    allowance.take(count);
  };
  const onReset = (): void => {
    take(1);
    turnCount += 1;
    if (turnCount === 1) clock.defer(() => (turnCount = 0));
    if (turnCount === RESETS_PER_TURN_MAX) onBurst();
  };
  // A closing connection aborts all its streams.
  const onAborted = (): void => (session.destroyed ? undefined : onReset());
  let lastId = -1;
  session.on('stream', (stream, headers) => {
    // Node emits no stream above the concurrency limit, which it applies to reset ones too. Their ids are skipped. So
    // are those of calls that the client never sent, so a gap counts for at most one round of polls.
    const id = stream.id ?? lastId + 2;
    if (id > lastId + 2) take(Math.min((id - lastId) / 2 - 1, CALLS_PER_ADDRESS_MAX));
    lastId = id;
    if (!isReset(stream)) return void stream.on('aborted', onAborted);
    onEarlyReset(headers);
    onReset();
  });
}

/** A stream that was opened and reset within one socket read is already closed when Node emits it. */
export function isReset({ destroyed, closed }: ServerHttp2Stream): boolean {
  return destroyed || closed;
}
