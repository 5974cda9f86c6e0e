import { readFileSync } from 'node:fs';
import { createRequire } from 'node:module';
import { dirname, join } from 'node:path';

/** The version in package.json. */
export function programVersion(): string {
  const { version } = JSON.parse(readFileSync(join(packageFolder(), 'package.json'), 'utf8')) as {
    readonly version: string;
  };
  return version;
}

/** The package's root folder. Resolving it by package name works from both dist/ and the sources. */
export function packageFolder(): string {
  return dirname(createRequire(import.meta.url).resolve('seqsvr/package.json'));
}
