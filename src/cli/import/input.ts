import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { createReadStream } from 'node:fs';
import { hasCode, messageOf, SeqError, show } from '../../base/errors.js';
import { decodeChunks } from '../../base/text-file.js';

/** How many leading bytes are used to detect the file type. They include the first entry names of a workbook. */
const SNIFFED_BYTES = 4_096;

/** Formats that are often mistaken for text tables, recognised by a prefix and an optional marker after it. */
const OTHER_FORMATS: readonly { readonly prefix: string; readonly marker?: string; readonly description: string }[] = [
  { prefix: 'PK\u0003\u0004', marker: 'opendocument', description: 'an OpenDocument workbook: save the sheet as CSV' },
  { prefix: 'PK\u0003\u0004', marker: '[Content_Types]', description: 'an Excel workbook: save the sheet as CSV' },
  { prefix: 'PK\u0003\u0004', marker: 'xl/', description: 'an Excel workbook: save the sheet as CSV' },
  { prefix: 'PK\u0003\u0004', description: 'a zip archive: unpack it, or save the workbook as CSV' },
  { prefix: '\u00d0\u00cf\u0011\u00e0', description: 'an Excel workbook: save the sheet as CSV' },
  // gzip, bzip2, xz and Zstandard.
  ...['\u001f\u008b', 'BZh', '\u00fd7zXZ', '\u0028\u00b5\u002f\u00fd'].map((prefix) => ({
    prefix,
    description: 'compressed: unpack it, or let --command do so',
  })),
  { prefix: '<', description: 'HTML or XML, whatever its name: save the table as CSV' },
  ...['{', '['].map((prefix) => ({ prefix, description: "JSON: let jq print it as CSV, such as jq -r '.[] | [.uid, .seq] | @csv'" })),
];

/** Streams a file. Throws INVALID_ARGUMENT if it cannot be read. */
export async function* readFileChunks(file: string): AsyncGenerator<Uint8Array> {
  try {
    yield* createReadStream(file) as AsyncIterable<Uint8Array>;
  } catch (cause) {
    throw new SeqError('INVALID_ARGUMENT', hasCode(cause, 'ENOENT') ? `there is no file ${file}` : `${file} cannot be read: ${messageOf(cause)}`, {
      cause,
    });
  }
}

/**
 * Streams the output of a shell command such as psql or mysql. The command handles its own login and may prompt on the
 * terminal. Throws INVALID_ARGUMENT on a non-zero exit, because the output may be incomplete.
 */
export async function* readCommandOutput(command: string): AsyncGenerator<Uint8Array> {
  const child = spawn(command, { shell: true, stdio: ['ignore', 'pipe', 'inherit'] });
  const closed = once(child, 'close') as Promise<[code: number | null, signal: string | null]>;
  try {
    yield* child.stdout as AsyncIterable<Uint8Array>;
    const [code, signal] = await closed;
    if (code !== 0)
      throw new SeqError('INVALID_ARGUMENT', `the command ended with ${signal ?? `exit code ${code}`}, so counters may be missing: ${show(command)}`);
  } finally {
    // If the reader stops early, closing the pipe terminates a command that is still writing.
    child.stdout.destroy();
  }
}

/** Decodes a file or pipe into text chunks with '\n' line endings. Throws INVALID_ARGUMENT for OTHER_FORMATS. */
export function decodeInput(chunks: AsyncIterable<Uint8Array | string>, name: string): AsyncGenerator<string> {
  return decodeChunks(rejectOtherFormats(chunks, name));
}

async function* rejectOtherFormats(chunks: AsyncIterable<Uint8Array | string>, name: string): AsyncGenerator<Uint8Array> {
  let first: Buffer | undefined = Buffer.alloc(0);
  for await (const chunk of chunks) {
    const bytes = typeof chunk === 'string' ? Buffer.from(chunk) : chunk;
    if (first === undefined) yield bytes;
    else {
      first = Buffer.concat([first, bytes]);
      if (first.length < SNIFFED_BYTES) continue;
      yield checkFormat(first, name);
      first = undefined;
    }
  }
  if (first !== undefined) yield checkFormat(first, name);
}

function checkFormat(first: Buffer, name: string): Buffer {
  // Skip a byte-order mark and leading whitespace.
  const text = first
    .toString('latin1', 0, SNIFFED_BYTES)
    .replace(/^\u00ef\u00bb\u00bf/, '')
    .trimStart();
  const format = OTHER_FORMATS.find(({ prefix, marker = '' }) => text.startsWith(prefix) && text.includes(marker));
  if (format !== undefined) throw new SeqError('INVALID_ARGUMENT', `${name} is ${format.description}`);
  return first;
}
