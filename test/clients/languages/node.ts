import { join } from 'node:path';
import type { Command } from '../../harness/processes/run.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { urlOf } from '../applications/database.ts';
import { INBOX_SYNC_ROUTES, MANUAL_ROUTES } from '../services/routes.ts';
import { buildRecipes, commandOf, fetchStacks } from '../stacks/recipes.ts';
import { HERE, installNodePackages, type Language, WORK } from './language.ts';

/** Where the packages of test/clients/node/package.json are installed. */
export const NODE_FOLDER = join(WORK, 'node');

export function node(): Language {
  const folder = NODE_FOLDER;
  const pins = join(HERE, 'node', 'package.json');
  const driver = (library: string): Command => [
    process.execPath,
    join(projectRoot, 'test/clients/node/driver.ts'),
    library,
    folder,
  ];
  return {
    name: 'Node',
    fetch: () => installNodePackages(folder, pins),
    drivers: { ioredis: driver('ioredis'), 'node-redis': driver('node-redis') },
    transactions: { Node: [process.execPath, join(projectRoot, 'test/clients/node/transactions.ts')] },
    feedCosts: {
      Node: async () => [process.execPath, '--expose-gc', join(projectRoot, 'test/clients/node/feed-cost.ts')],
    },
    connections: [
      {
        name: 'Node',
        command: [process.execPath, join(projectRoot, 'test/clients/node/burst.ts')],
        usesGrpc: true,
      },
    ],
    services: [
      {
        name: 'Node',
        routes: INBOX_SYNC_ROUTES,
        products: ['PostgreSQL'],
        launch: async () => [process.execPath, join(projectRoot, 'examples/inbox-sync/server.ts')],
      },
      {
        name: "the manual's recipes",
        routes: MANUAL_ROUTES,
        products: ['PostgreSQL'],
        launch: async () => [process.execPath, join(projectRoot, 'test/clients/services/manual-server.ts')],
      },
    ],
    applications: (['NestJS', 'Drizzle'] as const).map((stack) => ({
      name: `the ${stack} application`,
      build: () => fetchStacks().then(buildRecipes),
      launch: async (env) => [
        'env',
        'NODE_ENV=production',
        `DATABASE_URL=${urlOf(env)}`,
        ...commandOf(stack, 'server'),
      ],
    })),
  };
}
