import { type Clock, every } from '../../base/clock.ts';
import { refusalOf, SeqError } from '../../base/errors.ts';
import type { Holder } from '../../base/shares.ts';
import type { Target } from '../../client/routing/table.ts';
import { type Outcome, parseAfter, type StabilityResult } from '../../model/operation.ts';
import type { Undecoded, WatchServerStream } from '../../rpc/codec/seq-service.ts';
import { failedEvent, recentToWire } from '../../rpc/codec/stability.ts';
import type { WatchCountersRequest, WatchedCounter, WatchEvent } from '../../rpc/gen/seqsvr/v1/seq.ts';
import { WATCH_HEARTBEAT_EVERY_MS, WATCHES_PER_MESSAGE_MAX } from '../../rpc/limits.ts';
import type { Handlers } from '../../rpc/server/service.ts';
import { errorToDetail } from '../../rpc/status.ts';
import type { Watches } from '../watches.ts';

interface WatchRelayOptions {
  readonly clock: Clock;
  readonly handlers: Handlers;
  readonly watches: Pick<Watches, 'listen' | 'stopAll'>;
  readonly holder: Holder;
  /** Charges the start of a watch to the caller's quota and parses its counter. Throws a SeqError to reject it. */
  readonly admit: (counter: WatchedCounter['counter']) => Target;
  /** Without heartbeats a caller looks for another gateway. */
  readonly isReady: () => boolean;
  readonly onClosed: () => void;
}

/**
 * The gateway's side of one Watch stream. It passes on the states of the gateway's watches. A caller that does
 * not read gets only the newest event of each watch. A delay is safe, because `latestStableInMs` counts from arrival.
 */
export class WatchRelay {
  readonly #stream: WatchServerStream;
  readonly #options: WatchRelayOptions;
  /** Ends each watch, by its id. */
  readonly #watches = new Map<number, () => void>();
  readonly #unsent = new Map<number, WatchEvent>();
  readonly #stopHeartbeats: () => void;
  #isFull = false;
  #isClosed = false;

  constructor(stream: WatchServerStream, options: WatchRelayOptions) {
    this.#stream = stream;
    this.#options = options;
    this.#stopHeartbeats = every(options.clock, WATCH_HEARTBEAT_EVERY_MS, () => {
      if (!this.#isFull && options.isReady()) this.#send([]);
    });
    stream.on('data', (decode: Undecoded<WatchCountersRequest>) => this.#onRequest(decode()));
    stream.on('drain', () => {
      this.#isFull = false;
      this.#flush();
    });
    for (const event of ['cancelled', 'close']) stream.on(event, () => this.#close());
  }

  /** Ends the stream at once, because its caller can begin the watches anew anywhere. */
  drain(error: SeqError): void {
    this.refuse(error);
  }

  /** Ends the stream with an error status. */
  refuse(error: unknown): void {
    if (this.#isClosed) return;
    this.#close();
    this.#options.handlers.refuse(this.#stream, error);
  }

  #onRequest(request: WatchCountersRequest | SeqError): void {
    if (this.#isClosed) return;
    if (request instanceof SeqError) return this.refuse(request);
    const { add, remove } = request;
    if (Math.max(add.length, remove.length) > WATCHES_PER_MESSAGE_MAX) {
      const rule = `a message must add and remove at most ${WATCHES_PER_MESSAGE_MAX} watches each`;
      return this.refuse(new SeqError('INVALID_ARGUMENT', `${rule}, got ${add.length} and ${remove.length}`));
    }
    for (const id of remove) this.#remove(id);
    for (const wanted of add) this.#add(wanted);
    // Each message gets a turn of its own, and a caller that does not read cannot pile up errors.
    this.#stream.pause();
    this.#options.clock.defer(() => this.#flush());
  }

  #add({ watchId, counter, after, early }: WatchedCounter): void {
    const { admit, watches, holder } = this.#options;
    let told: StabilityResult | undefined;
    const onState = (state: Outcome<'stable'>): void => {
      if (this.#isClosed) return;
      if (state instanceof SeqError) return this.#fail(watchId, state);
      const { stable, latest, latestStableInMs, epoch } = state;
      const token = early ? (state.token ?? 0n) : 0n;
      const isRepeat = told !== undefined && stable === told.stable && latest === told.latest;
      if (isRepeat && (!early || state.token === told?.token)) return;
      told = state;
      const recent = recentToWire(state.recent);
      this.#emit({ watchId, stable, latest, latestStableInMs, recent, token, epoch: BigInt(epoch), error: undefined });
    };
    this.#remove(watchId);
    try {
      parseAfter(after);
      // An event never echoes the caller's cursor.
      const stop = watches.listen(admit(counter), { holder, after: 0n, onState });
      if (this.#unsent.get(watchId)?.error === undefined) this.#watches.set(watchId, stop);
    } catch (error) {
      this.#fail(watchId, refusalOf(error));
    }
  }

  #fail(watchId: number, error: SeqError): void {
    this.#remove(watchId);
    const detail = errorToDetail(error);
    this.#emit(failedEvent(watchId, detail));
  }

  /** Also drops the unsent event, which the next watch with this id would take for its own. */
  #remove(watchId: number): void {
    this.#watches.get(watchId)?.();
    this.#watches.delete(watchId);
    this.#unsent.delete(watchId);
  }

  #emit(event: WatchEvent): void {
    if (this.#unsent.size === 0) this.#options.clock.defer(() => this.#flush());
    this.#unsent.set(event.watchId, event);
  }

  #flush(): void {
    const events = this.#isFull ? [] : [...this.#unsent.values()];
    while (events.length > 0 && !this.#isFull) this.#send(events.splice(0, WATCHES_PER_MESSAGE_MAX));
    if (!this.#isFull && !this.#isClosed) this.#stream.resume();
  }

  #send(events: WatchEvent[]): void {
    for (const { watchId } of events) this.#unsent.delete(watchId);
    this.#isFull = !this.#stream.write({ events, routing: undefined, routingDelta: undefined });
  }

  #close(): void {
    if (this.#isClosed) return;
    this.#isClosed = true;
    this.#stopHeartbeats();
    this.#unsent.clear();
    this.#options.watches.stopAll(this.#watches.values());
    this.#options.onClosed();
  }
}
