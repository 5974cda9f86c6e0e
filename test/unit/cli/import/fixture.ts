import { Readable } from 'node:stream';
import { SeqError } from '../../../../src/base/errors.ts';
import { pairsOf, type TableInput } from '../../../../src/cli/import/tables.ts';

/** Reads a table of keys, up to its first error. */
export async function read(text: string, options: Partial<TableInput> = {}) {
  const [keys, warnings]: [(string | undefined)[], string[]] = [[], []];
  const seqs: number[] = [];
  const input = { chunks: Readable.from([text]), name: 'list', keys: 'unknown', ...options } as const;
  try {
    for await (const { key, seq } of pairsOf({ ...input, onWarning: (warning) => warnings.push(warning) })) {
      keys.push(key);
      seqs.push(Number(seq));
    }
    return { keys, seqs, warnings, error: undefined };
  } catch (error) {
    if (!SeqError.is(error, 'INVALID_ARGUMENT')) throw error;
    return { keys, seqs, warnings, error: error.message };
  }
}
