import { unreachable } from '../../base/assert.ts';
import { messageOf, optional, SeqError } from '../../base/errors.ts';
import { requireKnownLevel } from '../../model/cluster-level.ts';
import { parseAllocId, toSectionId } from '../../model/ids.ts';
import {
  callerFromWire,
  ceilingsFromWire,
  ceilingsToWire,
  digestFromWire,
  digestToWire,
  epochFromWire,
  geometryFromWire,
  keySlotsFromWire,
  keySlotsToWire,
  leaseTermsFromWire,
  leaseTermsToWire,
  level2FromWire,
  numberFromWire,
  policyFromWire,
  policyToWire,
  seqFromWire,
  setMapFromWire,
  setMapToWire,
  versionFromWire,
  versionToWire,
  writeTimeoutFromWire,
} from '../../rpc/codec/model.ts';
import { Command as CommandMessage } from '../../rpc/gen/seqsvr/v1/log.ts';
import type { Raise as WireRaise, ReleasedRun as WireReleasedRange } from '../../rpc/gen/seqsvr/v1/store.ts';
import { ageToWire, originFromWire } from './age-codec.ts';
import { firstAge } from './data-age.ts';
import type { Command, Member, AuditInfo, RaiseItem, ReleasedRange } from './command.ts';

export function encodeCommand(command: Command): Uint8Array {
  return CommandMessage.encode({ command: toWire(command) }).finish();
}

/**
 * Throws PROTOCOL for a malformed or unknown command, and INVALID_ARGUMENT for an unknown cluster level. The node must
 * then halt, because skipping the entry would fork the state (allocation rule 28).
 */
export function decodeCommand(bytes: Uint8Array): Command {
  const { command } = decodedFromLog(CommandMessage, bytes);
  if (command === undefined)
    throw new SeqError('PROTOCOL', 'the log has a command that this version does not know; upgrade this node');
  return fromWire(command);
}

type WireCommand = NonNullable<CommandMessage['command']>;

function toWire(command: Command): WireCommand {
  switch (command.type) {
    case 'init': {
      const { clusterId, generation, geometry, lease, raiseBy, members, level } = command;
      return {
        $case: 'init',
        value: {
          clusterId,
          generation: BigInt(generation),
          geometry,
          lease: leaseTermsToWire(lease),
          raiseBy,
          members: members.map((member) => ({ ...member })),
          level,
          keySlots: command.keySlots && keySlotsToWire(command.keySlots),
          writeTimeoutMs: command.writeTimeoutMs,
        },
      };
    }
    case 'member': {
      const { id, name, nodeUuid, peerAddress, address } = command;
      return { $case: 'member', value: { id, name, nodeUuid, peerAddress, address } };
    }
    case 'register': {
      const { allocId, incarnation, address, zone } = command;
      return { $case: 'register', value: { allocId, incarnation, address, zone } };
    }
    case 'assign':
      return { $case: 'assign', value: decisionToWire(command) };
    case 'planMove':
      return { $case: 'planMove', value: decisionToWire(command) };
    case 'raise': {
      const { allocId, incarnation, raises } = command;
      return { $case: 'raise', value: { allocId, incarnation, raises: raises.map(raiseToWire) } };
    }
    case 'release': {
      const { allocId, incarnation, generation, releases } = command;
      return {
        $case: 'release',
        value: { allocId, incarnation, generation: BigInt(generation), releases: releases.map(releasedToWire) },
      };
    }
    case 'drain':
    case 'reportDeath': {
      const { type, allocId, incarnation } = command;
      return { $case: type, value: { allocId, incarnation, ...auditInfoToWire(command) } };
    }
    case 'resume':
    case 'removeAlloc':
      return { $case: command.type, value: { allocId: command.allocId, ...auditInfoToWire(command) } };
    case 'pin': {
      const { firstSection, sectionCount, isPinned } = command;
      return { $case: 'pin', value: { firstSection, sectionCount, isPinned, ...auditInfoToWire(command) } };
    }
    case 'setPolicy':
      return { $case: 'setPolicy', value: { policy: policyToWire(command.policy), ...auditInfoToWire(command) } };
    case 'setLease':
      return { $case: 'setLease', value: { lease: leaseTermsToWire(command.lease), ...auditInfoToWire(command) } };
    case 'settleWait':
    case 'settleWriteTimeout':
      return {
        $case: command.type,
        value: { arbiterTerm: BigInt(command.arbiterTerm), leaseNumber: BigInt(command.leaseNumber) },
      };
    case 'raiseLevel':
      return {
        $case: 'raiseLevel',
        value: {
          level: command.level,
          age: command.age && ageToWire(firstAge(command.age)),
          ...auditInfoToWire(command),
        },
      };
    case 'recordTime':
      return { $case: 'recordTime', value: { atUnixMs: BigInt(command.atMs), jumpRate: command.jumpRate } };
    case 'jump':
      return {
        $case: 'jump',
        value: { bump: command.bump, mayPassInt32: command.mayPassInt32, ...auditInfoToWire(command) },
      };
    case 'enableKeys':
      return {
        $case: 'enableKeys',
        value: { keySlots: keySlotsToWire(command.keySlots), bump: command.bump, ...auditInfoToWire(command) },
      };
    case 'retireKeys':
      return { $case: 'retireKeys', value: auditInfoToWire(command) };
    case 'raiseWriteTimeout':
    case 'lowerWriteTimeout':
      return { $case: command.type, value: { writeTimeoutMs: command.writeTimeoutMs, ...auditInfoToWire(command) } };
    case 'recordImport':
      return { $case: 'recordImport', value: { spans: [...command.spans] } };
    case 'setSets': {
      const { basedOn, sets, isCopy } = command;
      return {
        $case: 'setSets',
        value: { basedOn: BigInt(basedOn), sets: setMapToWire(sets), isCopy, ...auditInfoToWire(command) },
      };
    }
    default:
      return unreachable(command);
  }
}

function fromWire(wire: WireCommand): Command {
  switch (wire.$case) {
    case 'init': {
      const { clusterId, generation, geometry, lease, raiseBy, members, level } = wire.value;
      requireKnownLevel(level, 'the log');
      const terms = leaseTermsFromWire(lease);
      return {
        type: 'init',
        clusterId,
        generation: numberFromWire(generation, 'generation'),
        geometry: geometryFromWire(geometry),
        lease: terms,
        raiseBy: raiseByFromWire(raiseBy),
        members: members.map(memberFromWire),
        level,
        ...level2FromWire(wire.value),
      };
    }
    case 'member':
      return { type: 'member', ...memberFromWire(wire.value) };
    case 'register':
      return { type: 'register', ...callerFromWire(wire.value), address: wire.value.address, zone: wire.value.zone };
    case 'assign':
      return { type: 'assign', ...decisionFromWire(wire.value) };
    case 'planMove':
      return { type: 'planMove', ...decisionFromWire(wire.value) };
    case 'raise':
      return { type: 'raise', ...callerFromWire(wire.value), raises: wire.value.raises.map(raiseFromWire) };
    case 'release': {
      const releases = wire.value.releases.map(releasedFromWire);
      return {
        type: 'release',
        ...callerFromWire(wire.value),
        generation: numberFromWire(wire.value.generation, 'generation'),
        releases,
      };
    }
    case 'drain':
    case 'reportDeath':
      return { type: wire.$case, ...callerFromWire(wire.value), ...auditInfoFromWire(wire.value) };
    case 'resume':
    case 'removeAlloc':
      return { type: wire.$case, allocId: parseAllocId(wire.value.allocId), ...auditInfoFromWire(wire.value) };
    case 'pin': {
      const { firstSection, sectionCount, isPinned } = wire.value;
      return {
        type: 'pin',
        firstSection: toSectionId(firstSection),
        sectionCount,
        isPinned,
        ...auditInfoFromWire(wire.value),
      };
    }
    case 'setPolicy':
      return { type: 'setPolicy', policy: policyFromWire(wire.value.policy), ...auditInfoFromWire(wire.value) };
    case 'setLease':
      return { type: 'setLease', lease: leaseTermsFromWire(wire.value.lease), ...auditInfoFromWire(wire.value) };
    case 'settleWait':
    case 'settleWriteTimeout': {
      const { arbiterTerm, leaseNumber } = wire.value;
      return {
        type: wire.$case,
        arbiterTerm: numberFromWire(arbiterTerm, 'arbiter term'),
        leaseNumber: numberFromWire(leaseNumber, 'lease number'),
      };
    }
    case 'raiseLevel': {
      const { level, age } = wire.value;
      requireKnownLevel(level, 'the log');
      return {
        type: 'raiseLevel',
        level,
        ...optional('age', age && originFromWire(age)),
        ...auditInfoFromWire(wire.value),
      };
    }
    case 'recordTime':
      return { type: 'recordTime', atMs: numberFromWire(wire.value.atUnixMs, 'time'), jumpRate: wire.value.jumpRate };
    case 'jump': {
      const { bump, mayPassInt32 } = wire.value;
      return { type: 'jump', bump: seqFromWire(bump), mayPassInt32, ...auditInfoFromWire(wire.value) };
    }
    case 'enableKeys':
      return {
        type: 'enableKeys',
        keySlots: keySlotsFromWire(wire.value.keySlots),
        bump: seqFromWire(wire.value.bump),
        ...auditInfoFromWire(wire.value),
      };
    case 'retireKeys':
      return { type: 'retireKeys', ...auditInfoFromWire(wire.value) };
    case 'raiseWriteTimeout':
    case 'lowerWriteTimeout':
      return {
        type: wire.$case,
        writeTimeoutMs: writeTimeoutFromWire(wire.value.writeTimeoutMs),
        ...auditInfoFromWire(wire.value),
      };
    case 'recordImport':
      return {
        type: 'recordImport',
        spans: wire.value.spans.map(({ slot, ...span }) => ({ ...span, ...optional('slot', slot) })),
      };
    case 'setSets': {
      const { basedOn, sets, isCopy } = wire.value;
      return {
        type: 'setSets',
        basedOn: numberFromWire(basedOn, 'set map version'),
        sets: setMapFromWire(sets),
        isCopy,
        ...auditInfoFromWire(wire.value),
      };
    }
    default:
      return unreachable(wire);
  }
}

type DecisionCommand = Extract<Command, { type: 'assign' | 'planMove' }>;

function decisionToWire(command: DecisionCommand) {
  const { arbiterTerm, basedOn, runs } = command;
  return {
    arbiterTerm: BigInt(arbiterTerm),
    basedOn: versionToWire(basedOn),
    runs: runs.map((range) => ({ ...range })),
    ...auditInfoToWire(command),
  };
}

function decisionFromWire(wire: Extract<WireCommand, { $case: 'assign' }>['value']): Omit<DecisionCommand, 'type'> {
  if (wire.basedOn === undefined)
    throw new SeqError('PROTOCOL', 'a decision in the log does not say what it is based on');
  return {
    arbiterTerm: numberFromWire(wire.arbiterTerm, 'arbiter term'),
    basedOn: versionFromWire(wire.basedOn),
    runs: wire.runs.map((range) => ({
      ...callerFromWire(range),
      firstSection: toSectionId(range.firstSection),
      sectionCount: range.sectionCount,
    })),
    ...auditInfoFromWire(wire),
  };
}

function auditInfoToWire({ reason, atMs }: AuditInfo) {
  return { reason, atUnixMs: BigInt(Math.floor(atMs)) };
}

function auditInfoFromWire({ reason, atUnixMs }: { readonly reason: string; readonly atUnixMs: bigint }): AuditInfo {
  return { reason, atMs: numberFromWire(atUnixMs, 'time') };
}

function raiseToWire({ section, epoch, to, ceilings }: RaiseItem): WireRaise {
  return { section, epoch: BigInt(epoch), to, ceilings: ceilingsToWire(ceilings) };
}

export function raiseFromWire({ section, epoch, to, ceilings }: WireRaise): RaiseItem {
  return {
    section: toSectionId(section),
    epoch: epochFromWire(epoch),
    to: seqFromWire(to),
    ...optional('ceilings', ceilingsFromWire(ceilings)),
  };
}

function releasedToWire({ firstSection, sectionCount, epoch, trueMax, digest, isQuiet }: ReleasedRange) {
  return { firstSection, sectionCount, epoch: BigInt(epoch), trueMax, digest: digestToWire(digest), isQuiet };
}

function releasedFromWire(range: WireReleasedRange): ReleasedRange {
  return {
    firstSection: toSectionId(range.firstSection),
    sectionCount: range.sectionCount,
    epoch: epochFromWire(range.epoch),
    trueMax: seqFromWire(range.trueMax),
    ...optional('digest', digestFromWire(range.digest)),
    ...optional('isQuiet', range.isQuiet),
  };
}

/** Decodes the protobuf message in a log entry. Throws PROTOCOL if it is malformed. */
export function decodedFromLog<Message>(type: { decode(bytes: Uint8Array): Message }, bytes: Uint8Array): Message {
  try {
    return type.decode(bytes);
  } catch (cause) {
    throw new SeqError('PROTOCOL', `the log has an entry that cannot be decoded: ${messageOf(cause)}`, { cause });
  }
}

/** `raiseBy` is also the first window of every grant, so 0 would never grant a number. */
function raiseByFromWire(value: bigint): bigint {
  const raiseBy = seqFromWire(value);
  if (raiseBy < 1n) throw new SeqError('PROTOCOL', `raiseBy must be at least 1, got ${raiseBy}`);
  return raiseBy;
}

export function memberFromWire({ id, name, nodeUuid, peerAddress, address }: Member): Member {
  return { id, name, nodeUuid, peerAddress, address };
}
