import { assert } from '../../base/assert.ts';
import type { Ceilings } from '../../model/ceilings.ts';
import { decodeCommand } from '../state/command-codec.ts';
import { loadRecord, recordOf, stateFrom } from '../state/records.ts';
import type { StoreState } from '../state/state.ts';
import { readRepaired } from '../storage/classic-level.ts';
import { LOG, STATE } from '../storage/layout.ts';
import { decodeChunk } from '../storage/log-chunk.ts';

/** What a damaged database still tells. Any part of it may be missing. */
export interface Salvage {
  /** It has the cluster of `fallback` if its own is unreadable. */
  readonly state: StoreState;
  /** The raises in the intact chunks of the log, with their sections. */
  readonly raises: readonly (readonly [number, Ceilings])[];
}

/**
 * Reads each record of a database that is intact by itself. It REWRITES the files, so give it a copy. Rejects if
 * LevelDB cannot repair them.
 */
export async function salvage(databasePath: string, fallback: StoreState): Promise<Salvage> {
  const records = await readRepaired(databasePath);
  const under = (prefix: string) =>
    records.filter(([key]) => key.startsWith(prefix)).map(([key, value]) => [key.slice(prefix.length), value] as const);
  const own = new Map(under(STATE));
  const clusterIn = (value: Uint8Array | undefined) => value && stateFrom(new Map([['cluster', value]]));
  const state = unlessDamaged(() => clusterIn(own.get('cluster'))) ?? clusterIn(recordOf(fallback, 'cluster').value);
  assert(state !== undefined, 'the fallback has a cluster');
  for (const [key, value] of own) unlessDamaged(() => loadRecord(state, key, value));
  const raises = under(LOG).flatMap(([index, chunk]) => unlessDamaged(() => raisesIn(chunk, Number(index))) ?? []);
  return { state, raises };
}

function raisesIn(chunk: Uint8Array, firstIndex: number): Salvage['raises'] {
  return decodeChunk(chunk, firstIndex)
    .entries.filter(({ type, data }) => type === 'normal' && data.length > 0)
    .map(({ data }) => decodeCommand(data))
    .flatMap((command) => (command.type === 'raise' ? command.raises : []))
    .map(({ section, to, ceilings }) => [section, { maxSeq: to, ceilings }]);
}

/** Damaged bytes can fail a decoder in any way, even its assertions. */
function unlessDamaged<Value>(decode: () => Value): Value | undefined {
  try {
    return decode();
  } catch (error) {
    if (error instanceof Error) return undefined;
    throw error;
  }
}
