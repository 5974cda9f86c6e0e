import { isUtf8 } from 'node:buffer';
import { OP_KIND, type OpsFrame, type OpsReply, RESULT_KIND } from '../../../src/rpc/codec/exchange.ts';
import { makeKeySlots } from '../../../src/model/keys.ts';
import type * as wire from '../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { Handlers, type Service } from '../../../src/rpc/server/service.ts';
import { ExchangeFixture, FakeStream } from '../../harness/fixtures/exchange.ts';
import { encodeReference } from '../../harness/fixtures/plain-rpc.ts';
import type { SeededRandom } from '../../harness/seeded-random.ts';
import { Call, methodOf, noBugs } from '../calls.ts';
import { type Frame, packFrames, unpackFrames } from '../frames.ts';
import { randomMessage, requestTypeOf, typeOf } from '../messages.ts';
import { settled } from '../settled.ts';
import { mustHold, type Outcome, type Target } from '../target.ts';

const METHODS = [
  'exchange',
  'exchange',
  'watch',
  'reserve',
  'settle',
  'stable',
  'nextKey',
  'nextManyKeys',
  'currentKey',
  'advanceKey',
  'reserveMany',
  'settleMany',
  'stableMany',
];
const KEYS = ['a', 'a', '5', '\u00e9\u{1f600}', '\ufeffa', 'k'.repeat(512), 'k'.repeat(513), ''];
const UIDS = ['5', '5', '1500', '2500', '4000'];
const IDS = ['x', 'y', 'z', 'i'.repeat(128), 'i'.repeat(129), ''];
const NUMBERS = ['0', '0', '0', '1', '101', '9223372036854775808'];
const WORDS = {
  key: KEYS,
  keys: KEYS,
  uid: UIDS,
  id: IDS,
  floor: NUMBERS,
  floors: NUMBERS,
  after: NUMBERS,
  seq: NUMBERS,
  to: NUMBERS.slice(3),
  count: [1, 0, 150],
  waitMs: [0, 50, 4294967295],
  generation: ['1000'],
  value: ['1'],
};
/** The deadline of each call. All of an input takes far less than the write timeout, so nothing expires. */
const CALL_MS = 100;

export const counterRequests: Target = {
  name: 'counter-requests',
  about: 'keys, reservations and watches at an AllocSvr, in unary calls and on streams (alloc/api, alloc/readers)',
  shape: { parts: 'frames', payload: 'proto' },
  generate: (random) => packFrames(Array.from({ length: 1 + random.below(10) }, () => randomRequest(random))),
  async feed(input) {
    const stage = new ExchangeFixture();
    const { clock, service } = stage;
    // With two slots, most keys share a counter.
    const keySections = stage.store.addKeySlots(makeKeySlots(2, new Uint8Array(16)));
    await stage.start(0, 1, ...keySections);
    const bugs = noBugs();
    const caller = new Caller(stage, service.services(new Handlers({ clock, onBug: bugs.onBug })));
    for (const { kind, payload } of unpackFrames(input))
      await caller.send(METHODS[kind % METHODS.length]!, Buffer.from(payload));
    await clock.elapse(3 * CALL_MS);
    const outcomes = caller.finish();
    for (const bug of [...stage.bugs, ...stage.fatal]) bugs.onBug(bug);
    bugs.check();
    mustHold(service.underWay['watches'] === 0, 'no watch outlives its stream or call');
    stage.node.stop();
    return outcomes;
  },
};

function randomRequest(random: SeededRandom): Frame {
  const kind = random.below(METHODS.length);
  const method = METHODS[kind]!;
  if (method !== 'exchange')
    return { kind, payload: randomMessage(requestTypeOf('SeqService', method), random, WORDS) };
  const kinds = Array.from({ length: 1 + random.below(6) }, () => random.below(4));
  // Most operations share a counter and an id, so that settles find their reservations.
  const pick = (choices: readonly string[]): string => (random.chance(0.7) ? choices[0]! : random.pick(choices));
  const keys = columnOf(kinds.map(() => pick(KEYS)));
  const ids = columnOf(kinds.map((each) => (each === OP_KIND.reserve || each === OP_KIND.settle ? pick(IDS) : '')));
  const counters = random.chance(0.5)
    ? { keys: keys.bytes, keyEnds: keys.ends }
    : { uids: kinds.map(() => pick(UIDS)) };
  const counts = kinds.map((each) => (each <= OP_KIND.reserve ? 1 : 0));
  const settles = random.chance(0.5)
    ? {}
    : { settleSeqs: kinds.map(() => pick(NUMBERS)), cancels: kinds.map(() => random.below(2)) };
  return {
    kind,
    payload: encodeReference(typeOf('OpsFrame'), {
      ...counters,
      ...settles,
      kinds,
      counts,
      reservationIds: ids.bytes,
      reservationIdEnds: ids.ends,
    }),
  };
}

function columnOf(texts: readonly string[]): { readonly bytes: string; readonly ends: number[] } {
  let end = 0;
  return {
    bytes: Buffer.from(texts.join('')).toString('hex'),
    ends: texts.map((text) => (end += Buffer.byteLength(text))),
  };
}

/** A uid or a key. */
type Name = bigint | string | undefined;

type UnaryRequest = Partial<wire.ReserveRequest & wire.NextKeyRequest>;
type UnaryAnswer = wire.NextResponse & wire.CurrentResponse & wire.StableResponse;

/** Numbers that were handed out. Plain numbers have no id. */
interface Grant {
  readonly name: Name;
  readonly first: bigint;
  readonly last: bigint;
  readonly id?: string | undefined;
}

/** Sends requests, and checks each answer against the earlier ones. */
class Caller {
  readonly #stage: ExchangeFixture;
  readonly #services: readonly Service[];
  readonly #calls: Call[] = [];
  readonly #streams: FakeStream[] = [];
  readonly #outcomes: Outcome[] = [];
  readonly #grants: Grant[] = [];
  /** The ids that any request has tried to settle. */
  readonly #settledIds = new Set<string>();

  constructor(stage: ExchangeFixture, services: readonly Service[]) {
    this.#stage = stage;
    this.#services = services;
  }

  async send(method: string, bytes: Buffer): Promise<void> {
    if (method === 'exchange') this.#exchange(bytes);
    else if (method === 'watch') this.#watch(bytes);
    else await this.#unary(method, bytes);
    await this.#stage.clock.elapse(0);
  }

  finish(): Outcome[] {
    for (const stream of this.#streams) stream.cancel();
    for (const { answered } of this.#calls) mustHold(answered !== 'pending', 'a call is answered by its deadline');
    return [...this.#outcomes, ...this.#calls.map(({ outcome }) => outcome)];
  }

  async #unary(method: string, bytes: Buffer): Promise<void> {
    const call = new Call(
      this.#services,
      { service: 'SeqService', method },
      { bytes, deadline: new Date(this.#stage.clock.wallMs() + CALL_MS) },
    );
    this.#calls.push(call);
    const isMany = method.endsWith('Many');
    const requests = isMany
      ? ((call.request as Partial<wire.ReserveManyRequest> | undefined)?.items ?? [])
      : [(call.request ?? {}) as UnaryRequest];
    if (method.startsWith('settle')) for (const { id = '' } of requests) this.#settledIds.add(id);
    await settled();
    if (call.answered === 'pending' || 'refused' in call.answered) return;
    const { answer } = call.answered;
    const answers = (isMany ? (answer as { items: unknown[] }).items : [answer]) as UnaryAnswer[];
    mustHold(answers.length === requests.length, 'every item is answered');
    for (const [at, each] of answers.entries())
      if (each.error === undefined) this.#checkUnary(method.replace(/Many$/, ''), { ...requests[at], bytes }, each);
  }

  #checkUnary(
    method: string,
    { counter, id = '', key, bytes }: UnaryRequest & { readonly bytes: Buffer },
    answer: UnaryAnswer,
  ): void {
    const name = counter?.value ?? key;
    if (typeof name === 'string') mustHold(bytes.includes(name), 'a key is counted as it was sent, never repaired');
    const { seq, first, last, exact, stable, latest } = answer;
    if (method === 'nextKey') this.#granted({ name, first, last });
    if (method === 'reserve') this.#granted({ name, first: seq, last: seq, id });
    if (method === 'stable') this.#checkStable(name, { stable, latest });
    if (method === 'currentKey') mustHold(!exact, 'the current number of a key is an upper bound');
  }

  #exchange(bytes: Buffer): void {
    const stream = new FakeStream();
    stream.on('data', (frame: OpsFrame | Error) => {
      if (frame instanceof Error) return;
      for (let at = 0; at < frame.opCount; at++)
        if (frame.kinds?.low(at) === OP_KIND.settle) this.#settledIds.add(String(frame.reservationIds?.at(at)));
      stream.onWritten = (reply) => this.#onReply(frame, reply);
    });
    this.#streams.push(this.#stage.open(stream));
    stream.receive(bytes);
  }

  #onReply(frame: OpsFrame, { opCount, places, seqs, errors, details }: OpsReply): void {
    for (let at = 0; at < opCount; at++) {
      const place = places?.low(at) ?? at;
      const error = errors.find((each) => each.place === place)?.error;
      const kind = details?.kinds.low(at) ?? RESULT_KIND.plain;
      this.#outcomes.push(
        error === undefined ? `ok ${Object.keys(RESULT_KIND)[kind]}` : `${error.code} ${error.message}`,
      );
      if (error !== undefined) continue;
      const key = frame.keys?.at(place);
      mustHold(
        key === undefined || (isUtf8(key) && key.length >= 1 && key.length <= 512),
        'only a valid key is served',
      );
      const [name, seq, count] = [
        key?.toString() ?? frame.uids.big(place),
        seqs.big(at),
        frame.counts?.low(place) ?? 1,
      ];
      const id = kind === RESULT_KIND.reserved ? String(frame.reservationIds?.at(place)) : undefined;
      if (kind === RESULT_KIND.stable) this.#checkStable(name, { stable: details?.stables.big(at), latest: seq });
      else if (count > 0) this.#granted({ name, first: seq, last: seq + BigInt(count - 1), id });
    }
  }

  #watch(bytes: Buffer): void {
    const { definition, handle } = methodOf(this.#services, { service: 'SeqService', method: 'watch' });
    const decode = definition.requestDeserialize(bytes) as () => wire.WatchCountersRequest;
    const request = decode();
    const write = ({ events }: wire.WatchCountersResponse): boolean => {
      for (const event of events) {
        const watched = request.add.findLast(({ watchId }) => watchId === event.watchId);
        mustHold(watched !== undefined, 'an event belongs to a watch');
        if (event.error === undefined) this.#checkStable(watched.counter?.value, event);
        this.#outcomes.push(event.error === undefined ? 'ok event' : `watch ${event.error.message}`);
      }
      return true;
    };
    const stream = Object.assign(new FakeStream(), { write });
    this.#streams.push(stream);
    handle(stream);
    stream.emit('data', decode);
  }

  #granted(grant: Grant): void {
    const overlapping = this.#grants.filter(
      ({ name, first, last }) => name === grant.name && first <= grant.last && grant.first <= last,
    );
    mustHold(
      overlapping.every(({ id }) => id !== undefined && id === grant.id),
      'only a repeated reservation gets a number twice',
    );
    this.#grants.push(grant);
  }

  #checkStable(
    name: Name,
    { stable = 0n, latest }: { readonly stable?: bigint | undefined; readonly latest: bigint },
  ): void {
    mustHold(stable <= latest, 'stable <= latest');
    const open = this.#grants.filter(
      (grant) => grant.name === name && (grant.id === undefined || !this.#settledIds.has(grant.id)),
    );
    mustHold(
      open.every(({ first }) => stable < first),
      'the stable number is below every number whose record may still appear',
    );
  }
}
