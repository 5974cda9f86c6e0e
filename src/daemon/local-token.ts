import { readFileSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { replaceFileSync } from '../base/durable-file.ts';
import { OWNER_ONLY } from '../base/private-files.ts';
import { isLoopback, splitAddress } from '../model/address.ts';
import { LocalTokenGuard } from '../rpc/auth/local-token.ts';
import type { Transport } from '../rpc/transport.ts';
import { ignoreSystemErrors } from '../base/errors.ts';

/** Each line has a loopback port of `serve` and its token. */
export const LOCAL_TOKEN_FILE = 'local-token';
/** The data directory of the systemd unit and of the image. */
const DATA_DEFAULT = '/var/lib/seqsvr';

interface LocalPorts {
  /** The directory of `serve --data`. */
  readonly folder: string;
  /** The loopback addresses. The store binds the first while it holds the directory's lock. */
  readonly addresses: readonly string[];
  /** It is drawn at each start, so a program that holds one of the ports meanwhile learns nothing. */
  readonly token: string | undefined;
}

/**
 * Makes the loopback ports of `serve` require `token`, and publishes it to those who may read the data directory.
 * Without a token, the ports are open, and the file of an earlier start is removed.
 */
export function withLocalToken(plain: Transport, { folder, addresses, token }: LocalPorts): Transport {
  const path = join(folder, LOCAL_TOKEN_FILE);
  const guard = token === undefined ? undefined : new LocalTokenGuard(token);
  const publish = (): void => {
    if (token === undefined) return rmSync(path, { force: true });
    const text = addresses.map((address) => `${splitAddress(address).port} ${token}\n`).join('');
    replaceFileSync(path, text, { isDurable: false, mode: OWNER_ONLY.file });
  };
  return {
    ...plain,
    channel: (dial) => plain.channel(addresses.includes(dial.address) ? { ...dial, token: () => token } : dial),
    async serve(options) {
      const server = await plain.serve({ ...options, guard });
      // Only now is it certain that no other process serves this directory.
      if (options.address === addresses[0]) publish();
      return server;
    },
  };
}

/** Returns the token for `address`, if it belongs to the `serve` in `folder` and this user may read its data. */
export function readLocalToken(
  address: string,
  folder = process.env['SEQSVR_DATA'] || DATA_DEFAULT,
): string | undefined {
  if (!isLoopback(address)) return undefined;
  const path = join(folder, LOCAL_TOKEN_FILE);
  const text = ignoreSystemErrors(() => readFileSync(path, 'utf8')) ?? '';
  return new RegExp(`^${splitAddress(address).port} (\\w+)$`, 'm').exec(text)?.[1];
}
