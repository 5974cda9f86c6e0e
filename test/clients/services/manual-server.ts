// Serves the recipes of docs/readers.md with the routes of the Django example. It adds only routing and registration.
import { readFileSync, rmSync, writeFileSync } from 'node:fs';
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { pathToFileURL } from 'node:url';
import { transformSync } from 'esbuild';
import { blocksOf } from '../../harness/blocks.ts';
import { projectRoot } from '../../harness/project-root.ts';

const ROUTE = /^\/(?:sync|inboxes)\/([\w-]{1,64})(?:\/messages(?:\/([\w-]+))?)?$/;

const blocks = blocksOf(readFileSync(join(projectRoot, 'docs/readers.md'), 'utf8'));
const source = blocks.flatMap(({ language, text }) => (language === 'ts' ? text : [])).join('\n');
const file = join(projectRoot, 'dist', `recipes-${process.pid}.mjs`);
const own = source.replace('127.0.0.1:7070', process.env['SEQSVR_ENDPOINTS']!);
const { code } = transformSync(own, { loader: 'ts' });
writeFileSync(file, code);
const recipes = await import(pathToFileURL(file).href).finally(() => rmSync(file));
const [tables, timeout] = blocks.filter(({ language }) => language === 'sql').map(({ text }) => text);
// The account's timeout reaches only later connections, so this one gets it by hand.
const migration = await recipes.primary.connect();
const { rows } = await migration.query("SELECT to_regclass('messages') AS known");
if (!rows[0].known) await migration.query(tables!);
await migration.query(`${timeout!.replace('app', 'CURRENT_USER')} SET statement_timeout = '8s'`);
migration.release();

const registered = new Set<string>();
async function register(name: string): Promise<void> {
  if (registered.has(name)) return;
  await recipes.primary.query('INSERT INTO users (name) VALUES ($1) ON CONFLICT DO NOTHING', [name]);
  registered.add(name);
}
const sync = recipes.endpointFor(async ({ url }: IncomingMessage) => {
  const [, name] = ROUTE.exec(url!.split('?')[0]!) ?? [];
  return name && register(name).then(() => name);
});

async function handle(request: IncomingMessage, response: ServerResponse): Promise<unknown> {
  if (request.url!.startsWith('/sync/')) return sync(request, response);
  const url = new URL(request.url!, 'http://service');
  const [, name, id] = ROUTE.exec(url.pathname) ?? [];
  const answer = (status: number) => response.writeHead(status).end('{}');
  if (name === undefined) return answer(404);
  await register(name);
  const inbox = await recipes.inboxOf(name);
  if (inbox === undefined) return answer(403);
  const message = (request.method === 'DELETE' ? { body: null } : await json(request)) as {
    id?: string;
    body: unknown;
  };
  try {
    await recipes.transaction((db: unknown) =>
      (id ? recipes.edit : recipes.insert)(db, inbox, id ?? message.id, message.body),
    );
    return answer(200);
  } catch (error) {
    const isStored = (error as { code?: string }).code === '23505';
    return answer(isStored ? 200 : String(error).includes('no message has') ? 404 : 503);
  }
}

const server = createServer((request, response) => {
  const unavailable = () => response.writeHead(503, { 'retry-after': '1' }).end();
  handle(request, response).catch(unavailable);
});
server.listen(Number(process.env['PORT']), '127.0.0.1');
process.once('SIGTERM', () => void recipes.stop(server).then(() => process.exit()));
