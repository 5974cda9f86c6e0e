import { join } from 'node:path';
import { type Command, run } from '../../harness/processes/run.ts';
import { CHAT_ROUTES } from '../services/routes.ts';
import { EXAMPLES, FETCH_LIMIT_MS, filesIn, HERE, installOnce, type Language, LIBRARIES, WORK } from './language.ts';

export const QUICK_GO = {
  GOFLAGS: `'-gcflags=all=-N -l -dwarf=false' -ldflags=-w -buildvcs=false`,
  CGO_ENABLED: '0',
  GOGC: '400',
};

export function go(): Language {
  const programs = {
    driver: join(HERE, 'go'),
    library: join(HERE, 'go/library'),
    transactions: join(HERE, 'go/transactions'),
    feed: join(HERE, 'go/feed'),
    burst: join(HERE, 'go/burst'),
    example: join(EXAMPLES, 'go'),
  };
  const examples = ['chat', 'go-postgresql'].map((name) => join(EXAMPLES, name));
  const modules = [programs.driver, programs.example, ...examples, join(LIBRARIES, 'go')];
  const sources = [programs.driver, programs.example, join(LIBRARIES, 'go')].flatMap((folder) => [
    join(folder, 'go.mod'),
    ...filesIn(folder, '.go'),
  ]);
  const binary = (name: string): string => join(WORK, 'go', name);
  return {
    name: 'Go',
    fetch: async () => {
      for (const cwd of modules) await run(['go', 'mod', 'download'], { cwd, limitMs: FETCH_LIMIT_MS });
    },
    build: () =>
      installOnce(join(WORK, 'go'), sources, async () => {
        for (const [name, cwd] of Object.entries(programs))
          await run(['go', 'build', '-o', binary(name), '.'], { cwd, env: QUICK_GO });
      }),
    lint: async () => {
      const difference = await run(['gofmt', '-d', ...modules, join(HERE, '../compat')]);
      if (difference !== '') throw new Error(`gofmt would change:\n${difference}`);
      for (const cwd of modules) await run(['go', 'vet', './...'], { cwd, env: QUICK_GO });
    },
    drivers: { 'go-redis': [binary('driver')] },
    library: [binary('library')],
    transactions: { Go: [binary('transactions')] },
    feeds: { Go: [binary('feed')] },
    feedCosts: { Go: () => buildOptimized('feed-cost') },
    connections: [
      { name: 'Go New', dialCount: 5, command: ['env', 'GOMAXPROCS=8', binary('burst')] },
      {
        name: 'Go New with a tuned pool',
        dialCount: 5,
        command: ['env', 'GOMAXPROCS=8', 'IS_TUNED=1', binary('burst')],
      },
      { name: 'Go NewFailover', command: ['env', 'GOMAXPROCS=8', 'CLIENT=failover', binary('burst')] },
    ],
    example: [binary('example')],
    services: [
      {
        name: 'Go',
        routes: CHAT_ROUTES,
        products: ['PostgreSQL'],
        build: async () =>
          void (await run(['go', 'build', '-o', binary('chat'), '.'], { cwd: join(EXAMPLES, 'chat'), env: QUICK_GO })),
        // This is the default pool of a machine with 16 cores. A larger one has more dead connections after a failover.
        launch: async (env) => [
          'env',
          `DATABASE_URL=${env['DATABASE_URL']}?pool_max_conns=16`,
          binary('chat'),
          '-mark',
          `-listen=127.0.0.1:${env['PORT']}`,
        ],
      },
    ],
    applications: ['pgx', 'GORM'].map((name) => ({
      name,
      build: async () =>
        void (await run(['go', 'build', '-o', binary('application'), './application'], {
          cwd: programs.driver,
          env: QUICK_GO,
        })),
      launch: async () => [binary('application'), name],
    })),
  };
}

/** Unlike the other drivers, this one is optimized, because its CPU time is measured. */
export async function buildOptimized(driver: 'burst' | 'feed-cost'): Promise<Command> {
  const binary = join(WORK, `go-${driver}`);
  await run(['go', 'build', '-buildvcs=false', '-o', binary, `./${driver}`], {
    cwd: join(HERE, 'go'),
    env: { CGO_ENABLED: '0' },
  });
  return [binary];
}

/** Returns the program of stores.suite.ts. Only that suite pays for compiling MongoDB's driver. */
export async function buildMongoDbInboxes(): Promise<Command> {
  const binary = join(WORK, 'go-mongodb');
  await run(['go', 'build', '-o', binary, './mongodb'], { cwd: join(HERE, 'go'), env: QUICK_GO });
  return [binary];
}
