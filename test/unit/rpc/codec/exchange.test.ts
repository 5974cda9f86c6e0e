import { deepStrictEqual } from 'node:assert';
import { expect } from 'chai';
import { SeqError } from '../../../../src/base/errors.ts';
import { NO_VERSION, type Version } from '../../../../src/model/version.ts';
import {
  decodeOpsFrame,
  decodeOpsReply,
  encodeOpsFrame,
  encodeOpsReply,
  exchangeCall,
  type OpsFrame,
  type OpsReply,
} from '../../../../src/rpc/codec/exchange.ts';
import { versionToWire } from '../../../../src/rpc/codec/model.ts';
import { type Column, ColumnBuffer, TextColumnBuffer } from '../../../../src/rpc/codec/protobuf.ts';
import * as wire from '../../../../src/rpc/gen/seqsvr/v1/seq.ts';
import { OPS_PER_FRAME_MAX } from '../../../../src/rpc/limits.ts';
import { SeededRandom } from '../../../harness/seeded-random.ts';

const MESSAGES = 3_000;
const UINT32S = [0, 1, 0x7f, 0x80, 2 ** 14, 2 ** 31, 2 ** 32 - 1];
const UINT64S = [0n, 1n, 2n ** 32n - 1n, 2n ** 32n, 2n ** 53n, 2n ** 63n - 1n, 2n ** 64n - 1n];

describe('Exchange codec', () => {
  // Checks rule 46.
  it('encodes and decodes frames exactly like the generated code', () => {
    const random = new SeededRandom(1);
    for (let count = 0; count < MESSAGES; count++) {
      const { byHand, plain } = randomFrame(random);
      const bytes = encodeOpsFrame(byHand);
      expect(bytes.toString('hex')).to.equal(Buffer.from(wire.OpsFrame.encode(plain).finish()).toString('hex'));
      deepStrictEqual(shownFrame(decodeOpsFrame(bytes)), shownPlainFrame(plain));
      expect(decodeOpsFrame(bytes).sizeBytes).to.equal(bytes.length);
    }
  });

  it('encodes and decodes replies exactly like the generated code', () => {
    const random = new SeededRandom(2);
    for (let count = 0; count < MESSAGES; count++) {
      const { byHand, plain } = randomReply(random);
      const bytes = encodeOpsReply(byHand);
      expect(bytes.toString('hex')).to.equal(Buffer.from(wire.OpsReply.encode(plain).finish()).toString('hex'));
      deepStrictEqual(shownReply(decodeOpsReply(bytes)), shownPlainReply(plain));
    }
  });

  it('either rejects corrupted bytes or decodes them like the generated code', () => {
    const random = new SeededRandom(3);
    let takenCount = 0;
    for (let count = 0; count < 2 * MESSAGES; count++) {
      const isFrame = random.chance(0.5);
      const bytes = isFrame ? encodeOpsFrame(randomFrame(random).byHand) : encodeOpsReply(randomReply(random).byHand);
      for (let left = 1 + random.below(2); left > 0; left--)
        bytes[random.below(Math.min(bytes.length, 40))] = random.below(256);
      const byHand = outcome(() => (isFrame ? shownFrame(decodeOpsFrame(bytes)) : shownReply(decodeOpsReply(bytes))));
      if (byHand instanceof SeqError) continue;
      takenCount += 1;
      deepStrictEqual(
        byHand,
        isFrame ? shownPlainFrame(wire.OpsFrame.decode(bytes)) : shownPlainReply(wire.OpsReply.decode(bytes)),
      );
    }
    expect(takenCount).to.be.above(MESSAGES / 10);
  });

  it('rejects a truncated packed column instead of reading its bytes as the next field', () => {
    // Epochs of one byte, 2a, which is also how the numbers begin.
    const bytes = Buffer.from('08ffffffff0f12040000000022012a08ffffffff00000000', 'hex');
    expect(() => decodeOpsReply(bytes)).to.throw(SeqError);
  });

  it('writes `acknowledge` like the generated code, and reads an empty reply', () => {
    const bytes = encodeOpsFrame({ ...randomFrame(new SeededRandom(4)).byHand, acknowledge: true });
    expect([wire.OpsFrame.decode(bytes).acknowledge, decodeOpsFrame(bytes).acknowledge]).to.deep.equal([true, true]);
    expect(decodeOpsReply(Buffer.from('0807', 'hex'))).to.include({ id: 7, opCount: 0 });
  });

  it('decodes reordered and split fields, and skips unknown ones', () => {
    const one = wire.OpsFrame.encode({ ...EMPTY_FRAME, uids: [1n] }).finish();
    const other = wire.OpsFrame.encode({ ...EMPTY_FRAME, id: 7, uids: [2n ** 64n - 1n] }).finish();
    const unknown = Uint8Array.of((15 << 3) | 0, 1);
    const frame = decodeOpsFrame(Buffer.concat([one, unknown, other]));
    expect(shownFrame(frame)).to.deep.include({ id: 7, uids: [1n, 2n ** 64n - 1n] });
  });

  const FRAMES: readonly [string, Partial<wire.OpsFrame>, string][] = [
    ['no operation', { uids: [] }, `a frame must have 1 to ${OPS_PER_FRAME_MAX} operations, got 0`],
    [
      'too many operations',
      { uids: ones(OPS_PER_FRAME_MAX + 1) },
      `a frame must have 1 to ${OPS_PER_FRAME_MAX} operations, got ${OPS_PER_FRAME_MAX + 1}`,
    ],
    [
      'too few counts',
      { uids: ones(3), counts: [1] },
      'a frame must have a count for each uid or none at all: 3 uids, got 1 counts',
    ],
    [
      'too many floors',
      { uids: ones(1), floors: ones(2) },
      'a frame must have a floor for each uid, or say for which: 1 uids, got 2 floors',
    ],
    [
      'more floors than floorPlaces',
      { uids: ones(2), floors: ones(2), floorPlaces: [1] },
      'a frame must have a place for each floor: 2 floors, got 1 places',
    ],
    [
      'floorPlaces but no floors',
      { uids: ones(1), floorPlaces: [0] },
      'a frame must have a place for each floor: 0 floors, got 1 places',
    ],
    [
      'duplicate floorPlaces',
      { uids: ones(2), floors: ones(2), floorPlaces: [1, 1] },
      'places of floors must ascend, below 2: got 1 after 1',
    ],
    [
      'a floorPlaces index out of range',
      { uids: ones(2), floors: ones(1), floorPlaces: [2] },
      'places of floors must ascend, below 2: got 2 after -1',
    ],
    [
      'both uids and keys',
      { uids: ones(1), keys: Buffer.from('a'), keyEnds: [1] },
      'a frame must have uids or keys, never both',
    ],
    ['keys but no keyEnds', { uids: ones(1), keys: Buffer.from('a') }, 'operations, got 0'],
    [
      'keyEnds beyond the key bytes',
      { keys: Buffer.from('a'), keyEnds: [2] },
      'the last of key_ends must be the number of bytes, 1: got 2',
    ],
    ['decreasing keyEnds', { keys: Buffer.from('ab'), keyEnds: [3, 2] }, 'key_ends must not decrease: got 2 after 3'],
    [
      'more than 30,000 bytes of keys',
      { keys: Buffer.alloc(30_001), keyEnds: [30_001] },
      'at most 30000 bytes of keys and reservation ids, got 30001',
    ],
    ['too few kinds', { uids: ones(2), kinds: [1] }, '2 operations, got 1 kinds'],
    [
      'too few ids',
      { uids: ones(2), reservationIds: Buffer.from('a'), reservationIdEnds: [1] },
      'reservation_id_ends must have a value for each',
    ],
  ];
  for (const [name, parts, message] of FRAMES) {
    it(`refuses a frame with ${name}`, () => {
      const bytes = Buffer.from(wire.OpsFrame.encode({ ...EMPTY_FRAME, ...parts }).finish());
      expect(() => decodeOpsFrame(bytes))
        .to.throw(SeqError, message)
        .with.property('code', 'INVALID_ARGUMENT');
    });
  }

  it('returns a PROTOCOL error from the deserializers for malformed bytes', () => {
    const truncated = encodeOpsFrame(randomFrame(new SeededRandom(4)).byHand).subarray(0, -1);
    for (const bytes of [truncated, Buffer.from([0x32, 0xff]), Buffer.from([0x0f])])
      expect(exchangeCall.requestDeserialize(bytes)).to.be.instanceOf(SeqError).with.property('code', 'PROTOCOL');
    expect(exchangeCall.responseDeserialize(Buffer.from([0x0f])))
      .to.be.instanceOf(SeqError)
      .with.property('code', 'PROTOCOL');
  });

  it('encodes an error only once when many operations share it', () => {
    const error = { ...NO_DETAIL, code: 'UNAVAILABLE', message: 'm'.repeat(500) };
    const errors = Array.from({ length: OPS_PER_FRAME_MAX }, (_, place) => ({ place, error }));
    const none = { places: undefined, epochs: undefined, inexact: [], routing: undefined, routingDelta: undefined };
    const bytes = encodeOpsReply({
      ...none,
      id: 1,
      epoch: 0,
      opCount: OPS_PER_FRAME_MAX,
      seqs: bigBuffer(ones(OPS_PER_FRAME_MAX)),
      errors,
    });
    expect(bytes.length).to.be.below(OPS_PER_FRAME_MAX * 8 + 600);
    expect(decodeOpsReply(bytes).errors).to.deep.equal(errors);
  });

  it('rejects a reply with more errors than results', () => {
    const errors = [NO_DETAIL, NO_DETAIL].map((error) => ({ places: [], error }));
    const bytes = Buffer.from(wire.OpsReply.encode({ ...EMPTY_REPLY, seqs: [0n, 0n], errors }).finish());
    expect(() => decodeOpsReply(bytes))
      .to.throw(SeqError, 'a reply with 2 answers, and more errors')
      .with.property('code', 'PROTOCOL');
  });

  it('refuses a reply whose details do not cover its results', () => {
    const bytes = Buffer.from(
      wire.OpsReply.encode({ ...EMPTY_REPLY, seqs: [1n], kinds: [5], durationsMs: [0] }).finish(),
    );
    expect(() => decodeOpsReply(bytes)).to.throw(SeqError, '1 kinds, 1 durations and 0 stable numbers');
  });

  it('refuses a version or an epoch beyond 2^53', () => {
    const frame = { ...EMPTY_FRAME, uids: [1n], routingVersion: { generation: 2n ** 53n, value: 1n } };
    expect(() => decodeOpsFrame(Buffer.from(wire.OpsFrame.encode(frame).finish()))).to.throw(
      SeqError,
      'generation must be at most 2^53-1',
    );
    const reply = { ...EMPTY_REPLY, seqs: [1n], epoch: 2n ** 53n };
    expect(() => decodeOpsReply(Buffer.from(wire.OpsReply.encode(reply).finish()))).to.throw(
      SeqError,
      'epoch must be at most 2^53-1',
    );
  });
});

const EMPTY_FRAME: wire.OpsFrame = {
  keys: Buffer.alloc(0),
  keyEnds: [],
  kinds: [],
  reservationIds: Buffer.alloc(0),
  reservationIdEnds: [],
  settleSeqs: [],
  cancels: [],
  id: 0,
  routingVersion: undefined,
  heardVersion: undefined,
  strict: false,
  timeoutMs: 0,
  uids: [],
  counts: [],
  floors: [],
  floorPlaces: [],
  traceparent: '',
};
const EMPTY_REPLY: wire.OpsReply = {
  kinds: [],
  durationsMs: [],
  stables: [],
  tokens: [],
  recentEnds: [],
  recents: [],
  id: 0,
  places: [],
  epoch: 0n,
  epochs: [],
  seqs: [],
  inexact: [],
  errors: [],
  routing: undefined,
  routingDelta: undefined,
};

const NO_DETAIL = {
  code: '',
  definite: true,
  retryAfterMs: 0,
  redirectId: '',
  redirectAddress: '',
  routingVersion: undefined,
  message: '',
  misdirected: undefined,
  superseded: undefined,
  floorRefused: undefined,
  leaseSuspended: undefined,
};

function ones(count: number): bigint[] {
  return Array.from({ length: count }, () => 1n);
}

function randomFrame(random: SeededRandom) {
  const opCount = 1 + random.below(random.pick([1, 4, 300, OPS_PER_FRAME_MAX]));
  const uids = randomBigs(random, opCount);
  const counts = random.chance(0.5) ? randomSmalls(random, opCount) : [];
  const chance = random.pick([0, 0.03, 0.9, 1]);
  const places = uids.flatMap((_, place) => (random.chance(chance) ? [place] : []));
  const floors = randomBigs(random, places.length);
  const traceparent = random.chance(0.1) ? `00-${'a'.repeat(32)}-${'b'.repeat(16)}-01` : '';
  const head = { id: random.pick(UINT32S), strict: random.chance(0.5), timeoutMs: random.pick(UINT32S), traceparent };
  const [routingVersion, heardVersion] = [randomVersion(random), randomVersion(random)];
  const [keys, ids] = [randomTexts(random, opCount), randomTexts(random, opCount)];
  const kinds = random.chance(0.3) ? randomSmalls(random, opCount) : [];
  const settleSeqs = random.chance(0.3) ? randomBigs(random, opCount) : [];
  const cancels = random.chance(0.3) ? randomSmalls(random, opCount) : [];
  const byHand = {
    ...head,
    settleSeqs: settleSeqs.length === 0 ? undefined : bigBuffer(settleSeqs),
    cancels: cancels.length === 0 ? undefined : smallBuffer(cancels),
    keys: keys.column,
    reservationIds: ids.column,
    kinds: kinds.length === 0 ? undefined : smallBuffer(kinds),
    opCount,
    routingVersion,
    heardVersion,
    uids: bigBuffer(uids),
    counts: counts.length === 0 ? undefined : smallBuffer(counts),
    floors:
      floors.length === 0
        ? undefined
        : { values: bigBuffer(floors), places: smallBuffer(places), length: floors.length },
  };
  const floorPlaces = places.length === opCount ? [] : places;
  const versions = { routingVersion: wireVersion(routingVersion), heardVersion: wireVersion(heardVersion) };
  const texts = { keys: keys.bytes, keyEnds: keys.ends, reservationIds: ids.bytes, reservationIdEnds: ids.ends };
  const plain = {
    ...head,
    ...versions,
    ...texts,
    kinds,
    settleSeqs,
    cancels,
    uids: keys.column === undefined ? uids : [],
    counts,
    floors,
    floorPlaces,
  };
  return { byHand, plain };
}

function randomTexts(random: SeededRandom, count: number) {
  if (random.chance(0.8)) return { column: undefined, bytes: Buffer.alloc(0), ends: [] };
  const texts = Array.from({ length: count }, () => random.pick(['', 'a', 'inbox/ada', 'é😀']));
  const column = new TextColumnBuffer({ lengthMax: count, bytesMax: count * 9 });
  for (const [index, text] of texts.entries()) column.put(index, index % 2 === 0 ? text : Buffer.from(text));
  let end = 0;
  return { column, bytes: Buffer.from(texts.join('')), ends: texts.map((text) => (end += Buffer.byteLength(text))) };
}

function randomReply(random: SeededRandom) {
  const opCount = 1 + random.below(random.pick([1, 4, 300, OPS_PER_FRAME_MAX]));
  const seqs = randomBigs(random, opCount);
  const places = random.chance(0.5) ? randomSmalls(random, opCount) : [];
  const epochs = random.chance(0.5) ? randomBigs(random, opCount) : [];
  const inexact = random.chance(0.3) ? [0, 5] : [];
  const detail = {
    code: 'NOT_OWNER',
    definite: true,
    retryAfterMs: 5,
    redirectId: 'a',
    redirectAddress: 'h:1',
    misdirected: undefined,
    superseded: undefined,
    floorRefused: undefined,
    leaseSuspended: undefined,
    routingVersion: undefined,
    message: 'no',
  };
  const failed = random.chance(0.3)
    ? Array.from({ length: 1 + random.below(opCount) }, (_, at) => places[at] ?? at)
    : [];
  const head = { id: random.pick(UINT32S), inexact, routing: undefined, routingDelta: undefined };
  const epoch = random.pick([0, 1, 2 ** 40]);
  const other = { ...detail, message: 'no, either' };
  const detailCount = random.chance(0.2) ? opCount : 0;
  const [kinds, durationsMs, stables] = [
    randomSmalls(random, detailCount),
    randomSmalls(random, detailCount),
    randomBigs(random, detailCount),
  ];
  const tokens = random.chance(0.5) ? randomBigs(random, detailCount) : [];
  const recentEnds = random.chance(0.5) ? kinds.map((_kind, at) => 3 * Math.floor(at / 2)) : [];
  const recents = randomBigs(random, recentEnds.at(-1) ?? 0);
  const byHand = {
    ...head,
    recentCount: recents.length,
    details:
      detailCount === 0
        ? undefined
        : {
            kinds: smallBuffer(kinds),
            durationsMs: smallBuffer(durationsMs),
            stables: bigBuffer(stables),
            tokens: tokens.length === 0 ? undefined : bigBuffer(tokens),
            recentEnds: recentEnds.length === 0 ? undefined : smallBuffer(recentEnds),
            recents: bigBuffer(recents),
          },
    errors: failed.map((place, at) => ({ place, error: at % 2 === 0 ? detail : other })),
    opCount,
    epoch,
    seqs: bigBuffer(seqs),
    places: places.length === 0 ? undefined : smallBuffer(places),
    epochs: epochs.length === 0 ? undefined : bigBuffer(epochs),
  };
  const errors = [detail, other].flatMap((error, first) => {
    const its = failed.filter((_, at) => at % 2 === first);
    return its.length === 0 ? [] : [{ places: its.length === opCount ? [] : its, error }];
  });
  return {
    byHand,
    plain: {
      ...head,
      errors,
      epoch: BigInt(epoch),
      places,
      epochs,
      seqs,
      kinds,
      durationsMs,
      stables,
      tokens,
      recentEnds,
      recents,
    },
  };
}

function randomBigs(random: SeededRandom, count: number): bigint[] {
  return Array.from({ length: count }, () => random.pick(UINT64S));
}

function randomSmalls(random: SeededRandom, count: number): number[] {
  return Array.from({ length: count }, () => random.pick(UINT32S));
}

function randomVersion(random: SeededRandom): Version {
  return random.chance(0.5) ? NO_VERSION : { generation: random.pick([1, 2 ** 40]), value: random.below(300) };
}

function wireVersion(version: Version) {
  return version === NO_VERSION ? undefined : versionToWire(version);
}

function bigBuffer(values: readonly bigint[]): ColumnBuffer {
  const buffer = new ColumnBuffer({ width: 8, lengthMax: values.length });
  for (const [index, value] of values.entries()) buffer.put(index, Number(value & 0xffff_ffffn), Number(value >> 32n));
  return buffer;
}

function smallBuffer(values: readonly number[]): ColumnBuffer {
  const buffer = new ColumnBuffer({ width: 4, lengthMax: values.length });
  for (const [index, value] of values.entries()) buffer.put(index, value);
  return buffer;
}

function bigs(column: Column): bigint[] {
  return Array.from({ length: column.length }, (_, index) => {
    if (column.big(index) !== (BigInt(column.high(index)) << 32n) + BigInt(column.low(index)))
      expect.fail(`the parts of value ${index} differ`);
    return column.big(index);
  });
}

function smalls(column: Column): number[] {
  return Array.from({ length: column.length }, (_, index) => column.low(index));
}

function shownFrame({
  uids,
  counts,
  floors,
  opCount,
  keys,
  kinds,
  reservationIds,
  settleSeqs,
  cancels,
  sizeBytes: _sizeBytes,
  ...head
}: OpsFrame) {
  expect(opCount).to.equal((keys?.ends ?? uids).length);
  const shown = floors && ones(opCount).map((_, place) => floors.bigFor(place));
  const texts = [keys, reservationIds].flatMap((column) =>
    column === undefined ? ['', []] : [column.bytes.toString('hex'), smalls(column.ends)],
  );
  return {
    ...head,
    texts,
    settles: [settleSeqs ? bigs(settleSeqs) : [], cancels ? smalls(cancels) : []],
    kinds: kinds === undefined ? [] : smalls(kinds),
    uids: bigs(uids),
    counts: counts && smalls(counts),
    floors: shown,
  };
}

function shownPlainFrame(frame: wire.OpsFrame) {
  const { uids, counts, floors, floorPlaces, routingVersion, heardVersion, id, strict, timeoutMs, traceparent } = frame;
  const floorAt = new Map(floors.map((floor, index) => [floorPlaces[index] ?? index, floor]));
  const version = (known: typeof routingVersion) =>
    known === undefined ? NO_VERSION : { generation: Number(known.generation), value: Number(known.value) };
  return {
    id,
    routingVersion: version(routingVersion),
    heardVersion: version(heardVersion),
    strict,
    timeoutMs,
    traceparent,
    acknowledge: frame.acknowledge === true,
    uids,
    texts: [frame.keys.toString('hex'), frame.keyEnds, frame.reservationIds.toString('hex'), frame.reservationIdEnds],
    kinds: frame.kinds,
    settles: [frame.settleSeqs, frame.cancels],
    counts: counts.length === 0 ? undefined : counts,
    floors: floors.length === 0 ? undefined : [...uids, ...frame.keyEnds].map((_, place) => floorAt.get(place) ?? 0n),
  };
}

function shownReply({ seqs, places, epochs, opCount, details, ...head }: OpsReply) {
  expect(opCount).to.equal(seqs.length);
  return {
    ...head,
    details: details && [
      smalls(details.kinds),
      smalls(details.durationsMs),
      bigs(details.stables),
      details.tokens ? bigs(details.tokens) : [],
      details.recentEnds ? smalls(details.recentEnds) : [],
      details.recents ? bigs(details.recents) : [],
    ],
    seqs: bigs(seqs),
    places: places && smalls(places),
    epochs: epochs && bigs(epochs),
  };
}

function shownPlainReply({
  seqs,
  places,
  epochs,
  epoch,
  errors,
  kinds,
  durationsMs,
  stables,
  tokens,
  recentEnds,
  recents,
  ...rest
}: wire.OpsReply) {
  const all = places.length === 0 ? seqs.map((_, at) => at) : places;
  return {
    ...rest,
    details: kinds.length === 0 ? undefined : [kinds, durationsMs, stables, tokens, recentEnds, recents],
    errors: errors.flatMap(({ places: its, error }) =>
      (its.length === 0 ? all : its).map((place) => ({ place, error })),
    ),
    epoch: Number(epoch),
    seqs,
    places: places.length === 0 ? undefined : places,
    epochs: epochs.length === 0 ? undefined : epochs,
  };
}

function outcome<Value>(run: () => Value): Value | SeqError {
  try {
    return run();
  } catch (error) {
    if (error instanceof SeqError) return error;
    throw error;
  }
}
