import { refusalOf, SeqError } from '../../base/errors.ts';
import { parseTokens, summarizeTokens } from '../../daemon/token-file.ts';
import { nameOf } from '../../rpc/auth/access.ts';
import { type NodeTokens, tokensIn, tokenWarnings } from '../../admin/token-warnings.ts';
import { inspect } from '../connect/session.ts';
import type { ConnectionArgs } from '../connect/connection.ts';
import type { Output } from '../print/output.ts';

/** The time for asking the nodes. The command's real work is already done. */
const INSPECTION_LIMIT_MS = 5_000;

/** A token file that was copied from an earlier bundle. Edits on the machines never reach it. */
export interface BundledTokens {
  readonly source: string;
  readonly content: string;
}

/** Warns if the running nodes differ in their tokens. */
export async function warnOfTokens(args: ConnectionArgs, output: Output): Promise<void> {
  for (const warning of tokenWarnings(await fetchTokens(args))) output.talk(`warning: ${warning}`);
}

/** Returns nothing without TLS, or if the cluster does not answer. */
export async function fetchTokens(args: ConnectionArgs): Promise<NodeTokens[]> {
  if (args.tls === undefined) return [];
  const inspection = await inspect({ ...args, timeoutMs: INSPECTION_LIMIT_MS }).catch(refusalOf);
  return inspection instanceof SeqError ? [] : tokensIn(inspection.answers);
}

/** Warns unless every one of the `running` nodes shows that the files of new bundles are current. */
export function bundleTokenWarnings(files: readonly BundledTokens[], running: readonly NodeTokens[]): string[] {
  if (files.length === 0 && running.some(({ count }) => count > 0))
    return ["the cluster accepts tokens, but the bundle has none: put the machines' token file into its etc/tls"];
  return [...new Map(files.map(({ source, content }) => [source, content]))].flatMap(([source, text]) => {
    const advice = "replace the copy in each new bundle with the machines' current file before you install it";
    try {
      const lines = parseTokens(text, source);
      const { checksum } = summarizeTokens(lines);
      const others = running.filter((node) => node.checksum !== checksum).map(({ name }) => name);
      if (others.length === 0 && (running.length > 0 || lines.length === 0)) return [];
      const holders = [...new Set(lines.map(({ holder }) => nameOf(holder)))].join(', ') || 'nobody';
      const doubt = others.length > 0 ? `differ from those of ${others.join(', ')}` : 'could not be compared';
      return `the tokens from ${source} (for ${holders}) ${doubt}, so a revoked one may work again: ${advice}`;
    } catch (error) {
      return `the token file is invalid (${refusalOf(error).message}): ${advice}`;
    }
  });
}
