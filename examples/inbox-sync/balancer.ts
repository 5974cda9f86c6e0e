import { once } from 'node:events';
import { createServer, type IncomingMessage, request as httpRequest, type ServerResponse } from 'node:http';
import { setTimeout as sleep } from 'node:timers/promises';
import { SERVER_COUNT, type Servers } from './servers.ts';

const RESTART_EVERY_MS = 1_000;

/** Stands in for a load balancer and a process supervisor, until SIGINT or SIGTERM. */
export async function runBalancer(servers: Servers, { port, uid }: { port: number; uid: bigint }): Promise<void> {
  const balancer = createServer((request, response) => forward(request, response, servers.nextUrl()));
  await once(balancer.listen(port, '127.0.0.1'), 'listening');
  for (const signal of ['SIGINT', 'SIGTERM']) process.once(signal, () => balancer.close().closeAllConnections());
  const showPid = (index: number): void => console.log(`to crash server ${index + 1}: kill -9 ${servers.pidOf(index)}`);
  for (let index = 0; index < SERVER_COUNT; index++) showPid(index);
  console.log(`open http://127.0.0.1:${port}/?uid=${uid} in two tabs`);
  while (balancer.listening) {
    for (let index = 0; index < SERVER_COUNT; index++) {
      if (servers.pidOf(index) === undefined) await servers.start(index).then(() => showPid(index), console.error);
    }
    await sleep(RESTART_EVERY_MS);
  }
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
