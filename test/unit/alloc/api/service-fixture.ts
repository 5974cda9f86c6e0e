import { EventEmitter } from 'node:events';
import { Metadata, type MethodDefinition, status } from '@grpc/grpc-js';
import { type KeySlots, locateKey } from '../../../../src/model/keys.ts';
import { stableAfterMsOf } from '../../../../src/model/stable.ts';
import { OP_KIND, RESULT_KIND } from '../../../../src/rpc/codec/exchange.ts';
import * as wire from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { Handlers } from '../../../../src/rpc/server/service.ts';
import { expectIdle, standing } from '../../../harness/idle.ts';
import { ExchangeFixture, shown } from '../../../harness/fixtures/exchange.ts';

export const WRITE_TIMEOUT_MS = 1_000;
export const STABLE_AFTER_MS = stableAfterMsOf({ writeTimeoutMs: WRITE_TIMEOUT_MS });
/** Sections 4 and 5. */
export const KEY_SLOTS: KeySlots = { slotCount: 1_500, slotsPerSection: 1_000, secret: new Uint8Array(16).fill(7) };
const NO_BYTES = Buffer.alloc(0);

type Methods = typeof wire.SeqServiceService;
type RequestOf<Name extends keyof Methods> = ReturnType<Methods[Name]['requestDeserialize']>;
type ResponseOf<Name extends keyof Methods> = ReturnType<Methods[Name]['responseDeserialize']>;

/** One operation of a frame, on a uid (a bigint) or a key. */
export interface FrameOp {
  readonly on: bigint | string | Buffer;
  readonly kind?: keyof typeof OP_KIND;
  readonly id?: string;
  readonly count?: number;
  readonly floor?: bigint;
}

/** Encodes a frame with the generated code, as a client in another language would. */
export function encodeFrame(ops: readonly FrameOp[], fields: Partial<wire.OpsFrame> = {}): Buffer {
  const keys = ops.flatMap(({ on }) => (typeof on === 'bigint' ? [] : [Buffer.from(on)]));
  const ids = ops.some(({ id }) => id !== undefined) ? ops.map(({ id = '' }) => Buffer.from(id)) : [];
  const endsOf = (texts: readonly Buffer[], end = 0): number[] => texts.map(({ length }) => (end += length));
  const frame = {
    ...wire.OpsFrame.decode(NO_BYTES),
    uids: ops.flatMap(({ on }) => (typeof on === 'bigint' ? [on] : [])),
    keys: Buffer.concat(keys),
    keyEnds: endsOf(keys),
    reservationIds: Buffer.concat(ids),
    reservationIdEnds: endsOf(ids),
    kinds: ops.some(({ kind }) => kind !== undefined) ? ops.map(({ kind = 'plain' }) => OP_KIND[kind]) : [],
    counts: ops.map(({ kind, count }) => count ?? (kind === 'settle' || kind === 'stable' ? 0 : 1)),
    floors: ops.some(({ floor }) => floor !== undefined) ? ops.map(({ floor = 0n }) => floor) : [],
  };
  return Buffer.from(wire.OpsFrame.encode({ ...frame, ...fields }).finish());
}

export function counterOf(on: bigint | string): wire.StableRequest['counter'] {
  return typeof on === 'bigint' ? { $case: 'uid', value: on } : { $case: 'key', value: on };
}

/** An ExchangeFixture that calls every method of SeqService through its codecs. */
export class ServiceFixture extends ExchangeFixture {
  override start(): Promise<void> {
    this.store.writeTimeoutMs = WRITE_TIMEOUT_MS;
    return super.start();
  }

  /** Gives the running AllocSvr all key sections. */
  enableKeys(keySlots = KEY_SLOTS): void {
    this.store.assign('a', ...this.store.addKeySlots(keySlots));
    this.store.push();
  }

  sectionOf(key: string): number {
    return locateKey(this.node.table!, Buffer.from(key)).section;
  }

  /** Returns each result of a frame like shown(), or as `KIND SEQ` (`stable STABLE of LATEST`) if it has details. */
  async frame(ops: readonly FrameOp[], fields: Partial<wire.OpsFrame> = {}): Promise<(bigint | string)[]> {
    const stream = this.open();
    stream.receive(encodeFrame(ops, fields));
    stream.receive('end');
    while (stream.ended === undefined) await this.clock.settle();
    const results: (bigint | string)[] = [];
    for (const reply of stream.replies) {
      for (const [at, [index, result]] of Object.entries(shown(reply)).entries()) {
        const kind = Object.keys(RESULT_KIND)[reply.details?.kinds.low(at) ?? 0];
        const stable = kind === 'stable' ? ` ${reply.details!.stables.big(at)} of` : '';
        results[Number(index)] = kind === 'plain' ? result : `${kind}${stable} ${result}`;
      }
    }
    return results;
  }

  /** Makes a unary call. It rejects with the message `STATUS: details`. */
  call<Name extends keyof Methods>(
    name: Name,
    fields: Partial<RequestOf<Name>> | Buffer,
    call = new FakeCall(),
  ): Promise<ResponseOf<Name>> {
    const client = wire.SeqServiceService[name] as MethodDefinition<object, unknown>;
    const { method, handle } = this.#methodOf(name);
    call.request = method.requestDeserialize(
      Buffer.isBuffer(fields) ? fields : client.requestSerialize({ ...client.requestDeserialize(NO_BYTES), ...fields }),
    );
    return new Promise((resolve, reject) => {
      handle(call, (error: { readonly code: status; readonly details: string } | null, response: unknown) => {
        if (error === null) resolve(client.responseDeserialize(method.responseSerialize(response)) as ResponseOf<Name>);
        else reject(new Error(`${status[error.code]}: ${error.details}`));
      });
    });
  }

  /** Opens a Watch stream. */
  watch(): FakeWatch {
    const { method, handle } = this.#methodOf('watch');
    const stream = new FakeWatch(method);
    handle(stream);
    return stream;
  }

  /** Checks that nothing is left under way, and that no timer outlives the node. */
  async finish(): Promise<void> {
    this.store.heal();
    await expectIdle(this.service, standing(this.clock));
    this.node.stop();
    await expectIdle(this.clock);
    if (this.bugs.length > 0) throw this.bugs[0];
  }

  #methodOf(name: string) {
    const handlers = new Handlers({ clock: this.clock, onBug: (error) => this.bugs.push(error) });
    const { definition, implementation } = this.service
      .services(handlers)
      .find((service) => 'exchange' in service.definition)!;
    return {
      method: definition[name] as MethodDefinition<unknown, unknown>,
      handle: implementation[name] as (...args: unknown[]) => void,
    };
  }
}

/** Returns the message with which a call fails. */
export function failureOf(call: Promise<unknown>): Promise<string> {
  return call.then(
    () => 'no failure',
    (error: Error) => error.message,
  );
}

export class FakeCall extends EventEmitter {
  request: unknown;
  cancelled = false;
  /** On the wall clock. */
  deadlineMs = Infinity;
  readonly metadata = new Metadata();
  getDeadline = (): number => this.deadlineMs;
  getPeer = (): string => '10.0.0.1:4711';
  getAuthContext = (): object => ({});
}

/** The server's end of a Watch stream. */
export class FakeWatch extends FakeCall {
  readonly responses: wire.WatchCountersResponse[] = [];
  /** False while the caller does not read. */
  isTaking = true;
  isPaused = false;
  failure: string | undefined;
  pause = (): boolean => (this.isPaused = true);
  resume = (): boolean => (this.isPaused = false);
  end = (): boolean => this.emit('close');
  readonly #method: MethodDefinition<unknown, unknown>;

  constructor(method: MethodDefinition<unknown, unknown>) {
    super();
    this.#method = method;
    this.on('error', ({ details }: { readonly details: string }) => (this.failure = details));
  }

  send(fields: Partial<wire.WatchCountersRequest>): void {
    const bytes = wire.SeqServiceService.watch.requestSerialize({
      add: [],
      remove: [],
      routingVersion: undefined,
      ...fields,
    });
    this.emit('data', this.#method.requestDeserialize(bytes));
  }

  write(response: unknown): boolean {
    this.responses.push(wire.WatchCountersResponse.decode(this.#method.responseSerialize(response)));
    return this.isTaking;
  }

  /** Removes the responses so far and returns their events as `ID: STABLE of LATEST` or `ID: CODE`. */
  take(): string[] {
    const events = this.responses.splice(0).flatMap((response) => response.events);
    return events.map(
      ({ watchId, stable, latest, error }) => `${watchId}: ${error?.code ?? `${stable ?? '?'} of ${latest}`}`,
    );
  }
}
