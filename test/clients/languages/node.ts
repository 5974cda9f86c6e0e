import { cpSync } from 'node:fs';
import { join } from 'node:path';
import { type Command, run } from '../../harness/processes/run.js';
import { projectRoot } from '../../harness/project-root.js';
import { FETCH_LIMIT_MS, HERE, installOnce, type Language, WORK } from './language.js';

/** Where the packages of test/clients/node/package.json are installed. */
export const NODE_FOLDER = join(WORK, 'node');

export function node(): Language {
  const folder = NODE_FOLDER;
  const pins = join(HERE, 'node', 'package.json');
  const driver = (library: string): Command => [
    process.execPath,
    join(projectRoot, 'dist/test/clients/node/driver.js'),
    library,
    folder,
  ];
  return {
    name: 'Node',
    fetch: () =>
      installOnce(folder, [pins], async () => {
        cpSync(pins, join(folder, 'package.json'));
        await run(
          ['npm', 'install', '--prefix', folder, '--no-package-lock', '--no-audit', '--no-fund', '--ignore-scripts'],
          {
            limitMs: FETCH_LIMIT_MS,
          },
        );
      }),
    drivers: { ioredis: driver('ioredis'), 'node-redis': driver('node-redis') },
  };
}
