import { join } from 'node:path';
import { freeServePort, SERVE_OFFSETS, ServedNode } from '../harness/cluster/served-node.ts';
import { readPage } from '../harness/interfaces/metrics-page.ts';
import { startPgBouncer } from '../harness/processes/pgbouncer.ts';
import type { Product } from '../harness/processes/sql-pool.ts';
import { type SqlServer, startSqlServer } from '../harness/processes/sql-server.ts';
import { skip } from '../harness/skip.ts';
import { until } from '../harness/until.ts';
import { LANGUAGES } from './languages.ts';
import { prepare, type Service } from './languages/language.ts';
import { RunningService } from './services/running-service.ts';
import { scenariosFor } from './services/scenarios.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';

const LIMIT_MS = 900_000;
const START_LIMIT_MS = 60_000;

for (const language of LANGUAGES)
  for (const service of language.services ?? [])
    for (const { product, isPooled } of setupsOf(service))
      describe(`the service in ${service.name} on ${isPooled ? 'PgBouncer' : product} (long)`, function () {
        this.timeout(LIMIT_MS);
        let folder: string;
        let port: number;
        let node: ServedNode | undefined;
        let server: SqlServer | undefined;
        let running: RunningService;

        before(async function () {
          await prepare(this, language);
          await service.build?.();
          server = (await startSqlServer(product)) ?? skip(this, `${product} is not installed`);
          [folder, port] = [temporaryFolder(), await freeServePort()];
          await startSeqsvr();
          const redisPort = String(port + SERVE_OFFSETS.redis);
          const addresses = { SEQSVR_URL: `redis://127.0.0.1:${redisPort}`, SEQSVR_ENDPOINTS: `127.0.0.1:${port}` };
          const pooler = isPooled
            ? ((await startPgBouncer(server.address)) ?? skip(this, 'PgBouncer is not installed'))
            : undefined;
          running = await RunningService.create(service, server, pooler);
          await running.start(addresses, join(folder, 'log'));
        });

        afterEach(function () {
          if (this.currentTest?.state === 'failed') console.log(running.log);
        });

        after(async () => {
          await running?.dispose();
          await node?.stop();
          await server?.stop();
        });

        for (const [title, run] of Object.entries(scenariosFor({ isPooled })))
          it(title, function () {
            const crashSeqsvr = () => node!.stop('SIGKILL').then(startSeqsvr);
            return run({ running, user: service.routes.newUser(), watchCount, crashSeqsvr });
          });

        function admin(path: string): Promise<Response> {
          return fetch(`http://127.0.0.1:${port + SERVE_OFFSETS.admin}${path}`);
        }

        async function startSeqsvr(): Promise<void> {
          node = new ServedNode(['serve', '--data', join(folder, 'data'), '--port', String(port)]);
          await until('seqsvr is ready', START_LIMIT_MS, async () => (await admin('/readyz')).ok || undefined);
        }

        async function watchCount(): Promise<number> {
          const [count] = readPage(await (await admin('/metrics')).text())
            .get('seqsvr_alloc_watches')!
            .samples.values();
          return count!;
        }
      });

function setupsOf({ products }: Service): { product: Product; isPooled: boolean }[] {
  return [...products.map((product) => ({ product, isPooled: false })), { product: 'PostgreSQL', isPooled: true }];
}
