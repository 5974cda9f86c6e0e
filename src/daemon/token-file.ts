import { createHash, timingSafeEqual } from 'node:crypto';
import { isDeepStrictEqual } from 'node:util';
import { type Clock, every } from '../base/clock.ts';
import { hasCode, invalid, refusalOf, SeqError } from '../base/errors.ts';
import { readTextFile } from '../base/text-file.ts';
import { isName } from '../model/ids.ts';
import { nameOf, type Principal } from '../rpc/auth/access.ts';
import type { TokenLookup } from '../rpc/auth/authenticator.ts';
import type { TokenSummary } from '../rpc/gen/seqsvr/v1/admin.ts';
import type { ComponentLog } from './log-lines.ts';

/** A lookup compares against every token to avoid a timing leak, so the number of tokens must be bounded. */
export const TOKENS_MAX = 256;
/** Open streams are checked every second, so a revoked token stops within the 10 s that SECURITY.md states. */
export const TOKENS_RELOAD_EVERY_MS = 5_000;

/** A token's SHA-256 and its holder. The file has only hashes, so reading it does not reveal a usable token. */
interface TokenLine {
  readonly hash: Buffer;
  readonly holder: Principal;
}

/** The valid lines of a file, and its first fault. */
interface TokenList {
  readonly lines: readonly TokenLine[];
  readonly fault: string | undefined;
}

interface TokenWatchOptions {
  readonly clock: Clock;
  readonly log: ComponentLog<'security'>;
  /** Called after each check, with the reason why the file is invalid. */
  readonly onChecked?: (refusal: string | undefined) => void;
}

/** Errors of the machine, which say nothing about the file. A flood of connections must not revoke every token. */
const PASSING_ERRORS = ['EMFILE', 'ENFILE', 'ENOMEM', 'EIO'];

/**
 * Loads a token file and reloads it when it changes. Of an invalid update only the valid lines count, so that no
 * mistake keeps a removed token alive. Throws INVALID_ARGUMENT if the file is invalid at the start.
 */
export function watchTokenFile(
  file: string,
  { clock, log, onChecked }: TokenWatchOptions,
): { readonly lookup: TokenLookup; readonly summary: () => TokenSummary; readonly close: () => void } {
  let lines = readTokens(file);
  let summary = summarizeTokens(lines);
  let refusal: string | undefined;
  const reload = (): TokenList => {
    try {
      return examineTokens(readTokenText(file), file);
    } catch (error) {
      const fault = refusalOf(error);
      return { lines: hasCode(fault.cause, ...PASSING_ERRORS) ? lines : [], fault: fault.message };
    }
  };
  const close = every(clock, TOKENS_RELOAD_EVERY_MS, () => {
    const { lines: found, fault } = reload();
    if (!isDeepStrictEqual(found, lines)) {
      lines = found;
      summary = summarizeTokens(lines);
      log.write('info', 'tokensReplaced', { file, count: lines.length });
    }
    if (fault !== undefined && fault !== refusal) log.write('error', 'tokensRefused', { file, reason: fault });
    refusal = fault;
    onChecked?.(refusal);
  });
  return { lookup: (token) => lookupIn(lines, token), summary: () => summary, close };
}

/** Reads a node's token file. Throws INVALID_ARGUMENT if it is unreadable or invalid. */
export function readTokens(file: string): readonly TokenLine[] {
  return parseTokens(readTokenText(file), file);
}

function readTokenText(file: string): string {
  return readTextFile(file, 'file', { isAsciiFormat: true });
}

/** Files that give the same holder for every token have one summary. Its 32 bits reveal no token's hash. */
export function summarizeTokens(lines: readonly TokenLine[]): TokenSummary {
  // As in a lookup, the last line of a token counts.
  const holders = new Map(lines.map(({ hash, holder }) => [hash.toString('hex'), nameOf(holder)]));
  const text = [...holders].map((entry) => entry.join(' ')).sort();
  return { count: holders.size, checksum: createHash('sha256').update(text.join('\n')).digest().readUInt32BE() };
}

/**
 * Parses a token file: one `SHA256 ROLE NAME` line per token, ignoring blank lines and # comments. Nodes cannot use
 * tokens; they need certificates. Throws INVALID_ARGUMENT with file, line and rule. `file` appears only in messages.
 */
export function parseTokens(text: string, file: string): readonly TokenLine[] {
  const { lines, fault } = examineTokens(text, file);
  if (fault !== undefined) throw invalid(fault);
  return lines;
}

function examineTokens(text: string, file: string): TokenList {
  const lines: TokenLine[] = [];
  let fault: string | undefined;
  for (const [at, content] of text.split('\n').map(withoutComment).entries()) {
    // A spreadsheet saves an empty row as separators.
    if (/^(?:[,;]|$)/.test(content)) continue;
    const line = parseLine(content);
    if (typeof line === 'string') fault ??= `${file}:${at + 1}: ${line}`;
    else lines.push(line);
  }
  if (lines.length > TOKENS_MAX)
    fault ??= `${file}: a file must have at most ${TOKENS_MAX} tokens, got ${lines.length}`;
  return { lines: lines.slice(0, TOKENS_MAX), fault };
}

/** Returns the rule that an invalid line breaks. */
function parseLine(content: string): TokenLine | string {
  const [hash = '', role = '', name = '', ...others] = content.split(/[\s,;]+/);
  if (!/^[0-9a-f]{64}$/i.test(hash) || others.length > 0)
    return 'must be the SHA-256 of a token (64 hex digits), a role and a name';
  const known = (['client', 'admin', 'monitor'] as const).find((each) => each === role.toLowerCase());
  // Quote only text that cannot be a token, because an operator may have pasted the token itself into any column.
  const shown = /^[a-z]{1,12}$/i.test(role) ? `, got '${role}'` : '';
  if (known === undefined) return `the role of a token must be client, admin or monitor${shown}`;
  if (!isName(name)) return 'the name must be 1 to 63 of [A-Za-z0-9._-], beginning with a letter or digit';
  return { hash: Buffer.from(hash, 'hex'), holder: { role: known, name } };
}

/**
 * Reads a caller's token, which is the file's only non-comment line. Strips whitespace, quotes and 'Bearer', none of
 * which can be part of a token. Throws INVALID_ARGUMENT naming the file and the rule, but never the token.
 */
export function readToken(file: string): string {
  const lines = readTextFile(file, 'token file', { isAsciiFormat: true })
    .split('\n')
    .map(withoutComment)
    .filter((line) => line !== '');
  const refused = (why: string): SeqError =>
    new SeqError('INVALID_ARGUMENT', `the token file '${file}' must hold one token and nothing else: ${why}`);
  if (lines.length !== 1) throw refused(lines.length === 0 ? 'it holds none' : `${lines.length} lines have content`);
  const token = /^(?:authorization: *)?(?:bearer +)?(["']?)([A-Za-z0-9._~+/-]{1,256}=*)\1$/i.exec(lines[0] ?? '')?.[2];
  if (token === undefined) throw refused('a token must be 1 to 256 of [A-Za-z0-9._~+/-], and may end with =');
  return token;
}

/** Compares against every line, so that timing does not reveal which one matched. */
export function lookupIn(lines: readonly TokenLine[], token: string): Principal | undefined {
  const hash = createHash('sha256').update(token).digest();
  let holder: Principal | undefined;
  for (const line of lines) if (timingSafeEqual(line.hash, hash)) holder = line.holder;
  return holder;
}

/** Removes a comment, which starts with a '#' at the beginning of a word. */
function withoutComment(line: string): string {
  return line.replace(/(^|\s)#.*$/, '').trim();
}
