import { once } from 'node:events';
import { readFile } from 'node:fs/promises';
import {
  createServer,
  type IncomingMessage,
  request as httpRequest,
  type Server,
  type ServerResponse,
} from 'node:http';
import { stripTypeScriptTypes } from 'node:module';
import { setTimeout as sleep } from 'node:timers/promises';
import { SERVER_COUNT, type Servers } from './servers.ts';

const RESTART_EVERY_MS = 1_000;
const FILES: ReadonlyMap<string, string> = new Map([
  ['/', import.meta.resolve('./page/index.html')],
  ['/page.mjs', import.meta.resolve('./page/page.mjs')],
  ['/outbox.mjs', import.meta.resolve('./page/outbox.mjs')],
  ['/device.js', import.meta.resolve('./device.ts')],
  ['/seqsvr/device.js', import.meta.resolve('seqsvr/device')],
]);

/** Stands in for a load balancer. It serves the page itself, so a reload works while any server is down. */
export async function startBalancer(servers: Servers, port: number): Promise<Server> {
  const balancer = createServer((request, response) => {
    const file = FILES.get(request.url?.replace(/\?.*/, '') ?? '');
    if (file === undefined) forward(request, response, servers.nextUrl());
    else sendFile(response, file).catch((error: Error) => response.destroy(error));
  });
  await once(balancer.listen(port, '127.0.0.1'), 'listening');
  return balancer;
}

/** Stands in for a process supervisor, until SIGINT or SIGTERM. */
export async function supervise(servers: Servers, pageUrl: string): Promise<void> {
  const stop = new AbortController();
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => stop.abort());
  const showPid = (index: number): void => console.log(`to crash server ${index + 1}: kill -9 ${servers.pidOf(index)}`);
  for (let index = 0; index < SERVER_COUNT; index++) showPid(index);
  console.log(`open ${pageUrl} in two tabs`);
  while (!stop.signal.aborted) {
    for (let index = 0; index < SERVER_COUNT; index++) {
      if (servers.pidOf(index) === undefined) await servers.start(index).then(() => showPid(index), console.error);
    }
    await sleep(RESTART_EVERY_MS);
  }
}

async function sendFile(response: ServerResponse, url: string): Promise<void> {
  const text = await readFile(new URL(url), 'utf8');
  response.setHeader('content-type', url.endsWith('.html') ? 'text/html' : 'text/javascript');
  response.end(url.endsWith('.ts') ? stripTypeScriptTypes(text) : text);
}

function forward(request: IncomingMessage, response: ServerResponse, serverUrl: string): void {
  const fail = (): void => {
    if (response.headersSent) response.destroy();
    else response.writeHead(502).end('the server is down');
  };
  const { method, url: path, headers } = request;
  const upstream = httpRequest(serverUrl, { method, path, headers }, (answer) => {
    answer.on('error', fail).pipe(response.writeHead(answer.statusCode ?? 502, answer.headers));
  });
  response.on('close', () => upstream.destroy());
  request.pipe(upstream.on('error', fail));
}
