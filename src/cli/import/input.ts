import { type ChildProcessByStdio, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { createReadStream } from 'node:fs';
import type { Readable } from 'node:stream';
import { systemClock } from '../../base/clock.ts';
import { hasCode, messageOf, SeqError, show } from '../../base/errors.ts';
import { decodeChunks, limitLines } from '../../base/text-file.ts';
import { escapeControls } from '../print/output.ts';
import { EXPORT_ADVICE } from './aligned-table.ts';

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
  { prefix: '<', description: `HTML or XML, whatever its name: save the table as CSV, or ${EXPORT_ADVICE}` },
  ...['{', '['].map((prefix) => ({
    prefix,
    description:
      "JSON: let jq print it as CSV, such as jq -r '.[] | [.uid, .seq] | @csv', or run mongoexport with --type=csv",
  })),
];

/** Shells that may know `pipefail`, best first. Debian's sh does not, and these options make bash behave like it. */
const SHELLS = [['/bin/sh'], ['bash', '--posix', '+B', '-O', 'xpg_echo']] as const;
/** How psql and mysql report a failed statement. Without ON_ERROR_STOP, or with --force, they still exit with 0. */
const DATABASE_ERROR = /^(?:psql:.*? )?(?:ERROR|FATAL)(?::  | \d+ \().*/m;
/** How much of a command's stderr is kept, so that an error that spans two chunks is found. */
const STDERR_KEPT_CHARS = 1_024;
/** How long stderr may stay open after the command has exited. A tunnel that it started may hold it for ever. */
const STDERR_WAIT_MS = 1_000;

/** Streams a file. Throws INVALID_ARGUMENT if it cannot be read. */
export async function* readFileChunks(file: string): AsyncGenerator<Uint8Array> {
  try {
    yield* createReadStream(file) as AsyncIterable<Uint8Array>;
  } catch (cause) {
    throw new SeqError(
      'INVALID_ARGUMENT',
      hasCode(cause, 'ENOENT') ? `there is no file ${file}` : `${file} cannot be read: ${messageOf(cause)}`,
      {
        cause,
      },
    );
  }
}

/**
 * Streams the output of a shell command such as psql or mysql. The command handles its own login and may prompt on the
 * terminal. Throws INVALID_ARGUMENT if any part of it fails, because the output may be incomplete.
 */
export async function* readCommandOutput(command: string): AsyncGenerator<Uint8Array> {
  const child = spawnShell(command);
  const exited = once(child, 'exit') as Promise<[code: number | null, signal: string | null]>;
  let stderr = '';
  let databaseError: string | undefined;
  child.stderr.setEncoding('utf8').on('data', (text: string) => {
    process.stderr.write(escapeControls(text.replaceAll('\r\n', '\n')));
    stderr = stderr.slice(-STDERR_KEPT_CHARS) + text;
    databaseError ??= DATABASE_ERROR.exec(stderr)?.[0];
  });
  const failure = (how: string): SeqError =>
    new SeqError('INVALID_ARGUMENT', `the command ${how}, so counters may be missing: ${show(command)}`);
  try {
    yield* child.stdout as AsyncIterable<Uint8Array>;
    const [code, signal] = await exited;
    const cancel = systemClock.after(STDERR_WAIT_MS, () => child.stderr.destroy());
    if (!child.stderr.closed) await once(child.stderr, 'close');
    cancel();
    if (code !== 0) throw failure(`ended with ${signal ?? `exit code ${code}`}`);
    if (databaseError !== undefined) throw failure(`reported ${show(databaseError)}`);
  } finally {
    // If the reader stops early, closing the pipe terminates a command that is still writing.
    child.stdout.destroy();
  }
}

/** Starts a shell that fails if any step or any part of a pipeline fails. */
function spawnShell(command: string): ChildProcessByStdio<null, Readable, Readable> {
  const stdio: ['ignore', 'pipe', 'pipe'] = ['ignore', 'pipe', 'pipe'];
  for (const [shell, ...options] of SHELLS) {
    const args = [...options, '-e', '-o', 'pipefail', '-c'];
    if (spawnSync(shell, [...args, ':'], { stdio: 'ignore' }).status === 0)
      return spawn(shell, [...args, command], { stdio });
  }
  if (!command.includes('|')) return spawn(command, { shell: true, stdio });
  throw new SeqError(
    'INVALID_ARGUMENT',
    'no shell here reports a failure inside a pipeline: install bash, or save the rows and use --file',
  );
}

/** Decodes a file or pipe into text chunks with '\n' line endings. Throws INVALID_ARGUMENT for OTHER_FORMATS. */
export function decodeInput(chunks: AsyncIterable<Uint8Array | string>, name: string): AsyncGenerator<string> {
  return limitLines(decodeChunks(rejectOtherFormats(chunks, name), name), name);
}

async function* rejectOtherFormats(
  chunks: AsyncIterable<Uint8Array | string>,
  name: string,
): AsyncGenerator<Uint8Array> {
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
