import { EventEmitter } from 'node:events';
import { SeqClient, type SeqClientOptions, SeqError } from '../../../src/client/client.ts';
import type { RecentRange } from '../../../src/model/recent.ts';
import type { RoutingTable } from '../../../src/model/routing.ts';
import { tableToWire } from '../../../src/rpc/codec/model.ts';
import type {
  GetRouteRequest,
  OpsFrame,
  WatchCountersRequest,
  WatchCountersResponse,
  WatchedCounter,
  WatchEvent,
} from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import type { ErrorDetail } from '../../../src/rpc/gen/seqsvr/v1/common.ts';
import type { CallTarget } from '../../../src/rpc/misdirected.ts';
import type { Transport } from '../../../src/rpc/transport.ts';
import { SeededRandom } from '../../harness/seeded-random.ts';
import { VirtualClock } from '../../harness/virtual-clock.ts';
import { FakeStream } from './fake-stream.ts';
import { tableOf } from './tables.ts';

export interface SeenOp {
  readonly address: string;
  readonly kind: number;
  readonly id: string;
  readonly frame: OpsFrame;
  /** The index of the operation in its frame. */
  readonly at: number;
}

/** Without `kind`, this is a plain number. */
export interface Result {
  readonly seq: bigint;
  readonly kind?: number;
  readonly durationMs?: number;
  readonly stable?: bigint;
  readonly token?: bigint;
  readonly recent?: readonly RecentRange[] | undefined;
  readonly epoch?: bigint;
  /** Replaces the number. */
  readonly error?: ErrorDetail;
  /** The table that the reply carries. */
  readonly routing?: RoutingTable;
}

/** A real client on a virtual clock, whose servers answer what the test tells them to. */
export class ScriptedCluster {
  readonly clock = new VirtualClock();
  readonly options: SeqClientOptions;
  readonly client: SeqClient;
  readonly ops: SeenOp[] = [];
  readonly watches: FakeWatch[] = [];
  table: RoutingTable = tableOf(1, ['a:1']);
  /** Answers GetRoute. */
  route: (request: GetRouteRequest, address: string, target: CallTarget) => object = () => ({
    routing: tableToWire(this.table),
  });
  routeCount = 0;
  isDown = false;
  hasWatch = true;
  /** How long the reply to an operation takes. */
  delayMs = 0;
  /** The results of the next operations. 'lost' gets no reply. */
  script: (Result | 'lost')[] = [];
  /** If true, a reply omits its places, which requires frames of one operation. */
  answersWholeFrames = false;
  /** Answers once the script has run out. */
  answer: (op: SeenOp) => Result | 'lost' = () => 'lost';

  constructor(options: Partial<SeqClientOptions> = {}) {
    const channel = ({ address, target }: { address: string; target: () => CallTarget }) => ({
      call: (_method: unknown, request: GetRouteRequest) => this.#getRoute(request, address, target()),
      duplexStream: ({ path }: { path: string }) =>
        path.endsWith('Watch') ? this.#watch(address) : this.#exchange(address),
      errorOf: (error: unknown) => error,
      unanswered: () => undefined,
      close: () => undefined,
    });
    this.options = {
      endpoints: ['a:1'],
      clock: this.clock,
      random: new SeededRandom(1),
      wire: { channel } as unknown as Transport,
      ...options,
    };
    this.client = SeqClient.lazy(this.options);
  }

  /** The Watch stream that was opened last. */
  get watch(): FakeWatch {
    return this.watches.at(-1)!;
  }

  /** Lets time pass, and returns the call's value, its error, or 'pending'. */
  async after(call: Promise<unknown>, forMs = 0): Promise<unknown> {
    const outcome = call.catch((error: unknown) => error);
    await this.clock.elapse(forMs);
    return Promise.race([outcome, Promise.resolve('pending')]);
  }

  #getRoute(request: GetRouteRequest, address: string, target: CallTarget): Promise<object> {
    this.routeCount += 1;
    return this.isDown
      ? Promise.reject(new SeqError('UNAVAILABLE', 'connect ECONNREFUSED'))
      : Promise.resolve(this.route(request, address, target));
  }

  #watch(address: string): FakeWatch {
    const watch = new FakeWatch(address);
    this.watches.push(watch);
    if (this.isDown || !this.hasWatch)
      this.clock.defer(() => watch.emit('error', new SeqError(this.isDown ? 'UNAVAILABLE' : 'PROTOCOL', 'no Watch')));
    return watch;
  }

  #later(reply: () => void): void {
    if (this.delayMs === 0) this.clock.defer(reply);
    else this.clock.after(this.delayMs, reply);
  }

  #exchange(address: string): FakeStream {
    const stream = new FakeStream();
    stream.onFrame = (frame) => {
      for (let at = 0; at < frame.uids.length + frame.keyEnds.length; at++) {
        const id = Buffer.from(frame.reservationIds).toString(
          'utf8',
          frame.reservationIdEnds[at - 1],
          frame.reservationIdEnds[at],
        );
        const op = { address, kind: frame.kinds[at] ?? 0, id, frame, at };
        this.ops.push(op);
        const result = this.script.shift() ?? this.answer(op);
        if (result === 'lost') continue;
        const { seq, kind, durationMs = 0, stable = 0n, token = 0n, epoch = 1n } = result;
        const routing = result.routing && tableToWire(result.routing);
        const errors = result.error === undefined ? [] : [{ places: [at], error: result.error }];
        const details =
          kind === undefined ? {} : { kinds: [kind], durationsMs: [durationMs], stables: [stable], tokens: [token] };
        const recent = 'recent' in result || kind === undefined ? result.recent : [];
        const recents = recent?.flatMap(({ first, last, leftMs }) => [first, last, BigInt(leftMs)]);
        this.#later(() =>
          stream.reply({
            id: frame.id,
            places: this.answersWholeFrames ? [] : [at],
            seqs: [seq],
            epoch,
            routing,
            errors,
            ...details,
            ...(recents && { recentEnds: [recents.length], recents }),
          }),
        );
      }
    };
    return stream;
  }
}

class FakeWatch extends EventEmitter {
  readonly address: string;
  readonly watched = new Map<number, WatchedCounter>();
  readonly addCounts: number[] = [];
  isPaused = false;
  isCancelled = false;

  constructor(address: string) {
    super();
    this.address = address;
  }

  write({ add, remove }: WatchCountersRequest): boolean {
    this.addCounts.push(add.length);
    for (const id of remove) this.watched.delete(id);
    for (const counter of add) this.watched.set(counter.watchId, counter);
    return true;
  }

  cancel(): void {
    this.isCancelled = true;
  }

  pause(): void {
    this.isPaused = true;
  }

  resume(): void {
    this.isPaused = false;
  }

  /** Sends this event for every watched counter. */
  tell(event: Partial<WatchEvent>, routing?: WatchCountersResponse['routing']): void {
    const events = [...this.watched.keys()].map((watchId) => ({
      watchId,
      latest: event.stable ?? 0n,
      latestStableInMs: 0,
      recent: { ranges: [] },
      token: 0n,
      epoch: 1n,
      ...event,
    }));
    this.emit('data', { events, routing });
  }
}
