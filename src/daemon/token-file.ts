import { createHash, timingSafeEqual } from 'node:crypto';
import { type Clock, every } from '../base/clock.js';
import { messageOf, SeqError } from '../base/errors.js';
import { readTextFile } from '../base/text-file.js';
import { isName } from '../model/ids.js';
import { type Principal, ROLES } from '../rpc/auth/access.js';
import type { TokenLookup } from '../rpc/auth/authenticator.js';
import type { Voice } from './log-lines.js';
import { LOOK_EVERY_MS } from './tls-files.js';

/** A token is compared with every line, so that the time it takes says nothing; that is what bounds them. */
export const TOKENS_MAX = 256;

/** Whose token it is, and its SHA-256: who reads the file cannot call with it. */
export interface TokenLine {
  readonly hash: Buffer;
  readonly holder: Principal;
}

/**
 * A token file has a line `SHA256 ROLE NAME` for each token; empty lines and those that begin with # say nothing. Nodes are known by certificates
 * alone. Throws INVALID_ARGUMENT with file, line and rule. `file` is only named.
 */
export function parseTokens(text: string, file: string): TokenLine[] {
  const lines = text.split('\n').map((line, at) => ({ words: withoutComment(line).split(/[\s,;]+/), at: at + 1 }));
  const found = lines.filter(({ words }) => words[0] !== '');
  if (found.length > TOKENS_MAX) throw new SeqError('INVALID_ARGUMENT', `${file}: a file has at most ${TOKENS_MAX} tokens, got ${found.length}`);
  return found.map(({ words: [hash = '', role = '', name = '', ...others], at }) => {
    // Of a line only what cannot be a token is shown: somebody may have written the token itself, in whichever place.
    const refused = (rule: string): SeqError => new SeqError('INVALID_ARGUMENT', `${file}:${at}: ${rule}`);
    if (!/^[0-9a-f]{64}$/i.test(hash) || others.length > 0) throw refused('must be the SHA-256 of a token (64 hex digits), a role and a name');
    const known = ROLES.find((each) => each === role.toLowerCase() && each !== 'store' && each !== 'alloc');
    if (known === undefined) {
      const shown = /^[a-z]{1,12}$/i.test(role) ? `, got '${role}'` : '';
      throw refused(`the role of a token must be client, admin or monitor${shown}`);
    }
    if (!isName(name)) throw refused('the name must be 1 to 63 of [A-Za-z0-9._-], beginning with a letter or digit');
    return { hash: Buffer.from(hash, 'hex'), holder: { role: known, name } };
  });
}

/**
 * The token in a file of a caller: the only line that is not a comment. Blanks, quotes and 'Bearer' around it are left out, for none of them can be
 * part of one. Throws INVALID_ARGUMENT with the file and the rule, and never with the token.
 */
export function readToken(file: string): string {
  const lines = readTextFile(file, 'token file')
    .split('\n')
    .map(withoutComment)
    .filter((line) => line !== '');
  const refused = (why: string): SeqError =>
    new SeqError('INVALID_ARGUMENT', `the token file '${file}' must hold one token and nothing else: ${why}`);
  if (lines.length !== 1) throw refused(lines.length === 0 ? 'it holds none' : `${lines.length} lines hold something`);
  const token = /^(?:authorization: *)?(?:bearer +)?(["']?)([A-Za-z0-9._~+/-]{1,256}=*)\1$/i.exec(lines[0] ?? '')?.[2];
  if (token === undefined) throw refused('a token is 1 to 256 of [A-Za-z0-9._~+/-], and may end with =');
  return token;
}

/** What a line says before a '#' that begins a word. */
function withoutComment(line: string): string {
  return line.replace(/(^|\s)#.*$/, '').trim();
}

/** Compares with all of them, whichever it is. */
export function lookupIn(lines: readonly TokenLine[], token: string): Principal | undefined {
  const hash = createHash('sha256').update(token).digest();
  let holder: Principal | undefined;
  for (const line of lines) if (timingSafeEqual(line.hash, hash)) holder = line.holder;
  return holder;
}

/** Tokens that follow their file. A file that is no good changes nothing and is said once. Throws INVALID_ARGUMENT when it is none to begin with. */
export function followTokens(
  file: string,
  { clock, log }: { readonly clock: Clock; readonly log: Voice<'security'> },
): { readonly lookup: TokenLookup; readonly close: () => void } {
  let seen = readTextFile(file);
  let lines = parseTokens(seen, file);
  const close = every(clock, LOOK_EVERY_MS, () => {
    try {
      const text = readTextFile(file);
      if (text === seen) return;
      seen = text;
      lines = parseTokens(text, file);
      log.write('info', 'tokensReplaced', { file, count: lines.length });
    } catch (error) {
      log.write('error', 'tokensRefused', { file, reason: messageOf(error) });
    }
  });
  return { lookup: (token) => lookupIn(lines, token), close };
}
