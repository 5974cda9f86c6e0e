import { SeqError } from '../../base/errors.ts';
import type { ConnectionArgs } from './connection.ts';

/** The arguments of a command that changes some of a cluster's settings. */
export interface ChangeArgs extends ConnectionArgs {
  readonly isDryRun: boolean;
  readonly isConfirmed: boolean;
  readonly reason: string;
}

/** Throws INVALID_ARGUMENT unless one of the flags `names` has a value. */
export function requireSome(
  args: ChangeArgs,
  command: string,
  names: readonly string[],
  values: readonly (string | undefined)[],
): void {
  if (values.some((value) => value !== undefined)) return;
  throw new SeqError(
    'INVALID_ARGUMENT',
    `${command} needs one of ${names.join(', ')}${args.isDryRun ? ' to try' : ''}, got none`,
  );
}
