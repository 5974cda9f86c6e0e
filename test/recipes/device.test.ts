import { once } from 'node:events';
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { createServer, type IncomingMessage, type Server } from 'node:http';
import { stripTypeScriptTypes } from 'node:module';
import { join } from 'node:path';
import { text as readText } from 'node:stream/consumers';
import { expect } from 'chai';
import { SeqClient } from '../../src/client/client.ts';
import { MemorySeqServer } from '../../src/client/testing.ts';
import { blocksOf } from '../harness/blocks.ts';
import { freePorts } from '../harness/ports.ts';
import { findProgram } from '../harness/processes/find-program.ts';
import { GuardedProcess } from '../harness/processes/guarded-process.ts';
import { projectRoot } from '../harness/project-root.ts';
import { skip } from '../harness/skip.ts';
import { scaled } from '../harness/slowdown.ts';
import { temporaryFolder } from '../harness/temporary-folder.ts';
import { pause, until } from '../harness/until.ts';

const START_LIMIT_MS = scaled(60_000);
/** Below the 15 s of a heartbeat, which might push a buffered event out. */
const PROMPT_MS = scaled(5_000, { atMostMs: 12_000 });
/** The longest pause of `follow`, and some time for the page. */
const RECONNECT_LIMIT_MS = 10_000 + PROMPT_MS;

const read = (path: string) => readFileSync(join(projectRoot, path), 'utf8');
const blockOf = (page: string, words: string) => blocksOf(read(page)).find(({ text }) => text.includes(words))!.text;
/** Both devices of the manual report their rows to the server. */
const FILES: Readonly<Record<string, string>> = {
  '/': `<!doctype html><script type="importmap">{ "imports": { "seqsvr/device": "/device.js" } }</script>
    <script type="module" src="/follow.js"></script><script type="module" src="/listen.js"></script>`,
  '/device.js': stripTypeScriptTypes(read('src/client/device.ts')),
  '/follow.js': `const render = (rows) => fetch('/report/follow', { method: 'POST', body: JSON.stringify(rows) });
    ${blockOf('docs/endpoints.md', "localStorage.setItem('inbox'")}`,
  '/listen.js': `${blockOf('docs/sync-protocol.md', 'function listen')}
    const rows = new Map();
    listen('/sync', '', (page) => {
      if (page.reset) rows.clear();
      for (const row of page.rows) row.deleted ? rows.delete(row.id) : rows.set(row.id, row);
      fetch('/report/listen', { method: 'POST', body: JSON.stringify([...rows.values()]) });
    });`,
};
const BROWSERS: Readonly<Record<string, (profile: string) => string[]>> = {
  chromium: (profile) => [
    '--headless',
    '--no-sandbox',
    '--disable-gpu',
    '--disable-background-networking',
    '--disable-component-update',
    `--user-data-dir=${profile}`,
    '--remote-debugging-port=0',
  ],
  'firefox-esr': (profile) => ['--headless', '--no-remote', '--profile', profile],
};
/** Firefox then contacts nothing but loopback, which it never sends to a proxy. */
const FIREFOX_PREFERENCES = `user_pref("network.proxy.type", 1); user_pref("network.proxy.failover_direct", false);
  user_pref("network.proxy.allow_bypass", false); user_pref("network.captive-portal-service.enabled", false);
  user_pref("network.connectivity-service.enabled", false); user_pref("network.dns.disabled", true);`;

for (const [name, argumentsOf] of Object.entries(BROWSERS))
  for (const hasProxy of [false, true])
    describe(`the manual's devices in ${name}${hasProxy ? ' behind nginx' : ''}`, function () {
      this.timeout(4 * START_LIMIT_MS);

      it('follow edits, deletions, an outage of the service and a new version', async function () {
        const program = findProgram(name) ?? skip(this, `${name} is not installed`);
        const nginx = hasProxy && (findProgram('nginx') ?? skip(this, 'nginx is not installed'));
        const [folder, [port, proxyPort]] = [temporaryFolder(), (await freePorts(2)) as [number, number]];
        await using cleanUps = new AsyncDisposableStack();
        const seqsvr = cleanUps.use(await MemorySeqServer.start());
        const client = cleanUps.use(await SeqClient.connect({ endpoints: [seqsvr.address] }));
        const table = new Map<string, { id: string; seq: bigint; body: string | null }>();
        const shown = new Map<string, string>();
        let version = 1;
        const endpoint = client
          .feed({
            read: (_id, after) =>
              [...table.values()].filter(({ seq }) => seq > after).sort((one, other) => Number(one.seq - other.seq)),
          })
          .endpoint({
            authorize: (_request: IncomingMessage) => ({ user: 'ada', id: 'ada', version }),
            toJson: ({ id, body }) => ({ id, body, deleted: body === null }),
          });
        const server: Server = createServer((request, response) => {
          const path = request.url!.replace(/\?.*/, '');
          if (path === '/sync') return void endpoint(request, response);
          if (request.method !== 'POST')
            return void response
              .setHeader('content-type', path === '/' ? 'text/html' : 'text/javascript')
              .end(FILES[path]);
          void readText(request).then((json) => {
            shown.set(path, (JSON.parse(json) as { body: string }[]).map(({ body }) => body).join());
            response.end();
          }, console.error);
        });
        const stop = () => server.close().closeAllConnections();
        const save = (id: string, body: string | null) =>
          client.key('ada').write((seq) => table.set(id, { id, seq, body }));
        const untilShown = (text: string, limitMs: number) =>
          until(`both devices show '${text}'`, limitMs, () => expect([...shown.values()]).to.deep.equal([text, text]));
        await once(server.listen(port, '127.0.0.1'), 'listening');
        cleanUps.defer(stop);
        if (nginx)
          cleanUps.adopt(await startNginx(nginx, { folder, port: proxyPort, upstreamPort: port }), (it) => it.stop());
        const profile = join(folder, 'profile');
        mkdirSync(profile);
        writeFileSync(join(profile, 'user.js'), FIREFOX_PREFERENCES);
        const args = [...argumentsOf(profile), `http://127.0.0.1:${nginx ? proxyPort : port}/`];
        const browser = new GuardedProcess({
          program,
          args,
          env: { HOME: folder },
          logFile: join(folder, 'log'),
          signal: 'TERM',
        });
        cleanUps.defer(() => browser.stop());

        await save('a', 'first');
        await untilShown('first', START_LIMIT_MS);
        for (const [id, body, text] of [
          ['b', 'é\n😀', 'first,é\n😀'],
          ['a', 'edited', 'edited,é\n😀'],
          ['b', null, 'edited'],
        ] as const) {
          await save(id, body);
          await untilShown(text, PROMPT_MS);
        }
        stop();
        await save('c', 'missed');
        await pause(2_500); // Both devices retry meanwhile, and get a 502 from nginx.
        await once(server.listen(port, '127.0.0.1'), 'listening');
        await untilShown('edited,missed', RECONNECT_LIMIT_MS);
        table.delete('c');
        version += 1;
        await save('d', 'restored');
        await untilShown('edited,restored', RECONNECT_LIMIT_MS);
      });
    });

/** It has no setting but its files and addresses, so it buffers responses. */
async function startNginx(
  program: string,
  { folder, port, upstreamPort }: { folder: string; port: number; upstreamPort: number },
): Promise<GuardedProcess> {
  const paths = ['client_body', 'proxy', 'fastcgi', 'uwsgi', 'scgi'].map((kind) => `${kind}_temp_path ${kind};`);
  const server = `server { listen 127.0.0.1:${port}; location / { proxy_pass http://127.0.0.1:${upstreamPort}; } }`;
  const config = `daemon off; master_process off; pid nginx.pid; events {}
    http { access_log off; ${paths.join(' ')} ${server} }`;
  writeFileSync(join(folder, 'nginx.conf'), config);
  const args = ['-p', folder, '-c', 'nginx.conf', '-e', 'stderr'];
  const nginx = new GuardedProcess({ program, args, logFile: join(folder, 'nginx.log') });
  await until('nginx answers', START_LIMIT_MS, () => fetch(`http://127.0.0.1:${port}/`));
  return nginx;
}
