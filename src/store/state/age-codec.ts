import { numberFromWire } from '../../rpc/codec/model.ts';
import type { AgeRecord } from '../../rpc/gen/seqsvr/v1/log.ts';
import type { AgeOrigin, DataAge } from './data-age.ts';

export function ageToWire(age: DataAge): AgeRecord {
  return {
    foundedAtUnixMs: BigInt(age.foundedAtMs),
    servedAtUnixMs: BigInt(age.servedAtMs),
    servedInTerm: BigInt(age.servedInTerm),
    jumpRate: age.jumpRate,
    liftedBy: age.liftedBy,
    advanced: [...age.advanced].map(([id, { amount }]) => ({ id: BigInt(id), amount })),
    mayPassInt32: age.mayPassInt32,
  };
}

/** Throws PROTOCOL for a number that is no safe integer. */
export function ageFromWire(record: AgeRecord): DataAge {
  return {
    ...originFromWire(record),
    servedInTerm: numberFromWire(record.servedInTerm, 'term'),
    jumpRate: record.jumpRate,
    advanced: new Map(record.advanced.map(({ id, amount }) => [numberFromWire(id, 'ceiling id'), { amount }])),
    mayPassInt32: record.mayPassInt32,
  };
}

export function originFromWire({ foundedAtUnixMs, servedAtUnixMs, liftedBy }: AgeRecord): AgeOrigin {
  return {
    foundedAtMs: numberFromWire(foundedAtUnixMs, 'time'),
    servedAtMs: numberFromWire(servedAtUnixMs, 'time'),
    liftedBy,
  };
}
