// The least that a Node server can do for a call, in a process of its own. It replies to its parent with its port.
import { once } from 'node:events';
import { readFileSync } from 'node:fs';
import http from 'node:http';
import http2 from 'node:http2';
import https from 'node:https';
import net from 'node:net';
import { answerParent } from '../child.ts';

export interface EchoOptions {
  readonly protocol: 'socket' | 'http2' | 'http';
  /** PEM files, for `http` only. */
  readonly tls?: { readonly cert: string; readonly key: string };
}

answerParent(async (options: EchoOptions) => {
  const server = createEcho(options).listen(0, '127.0.0.1');
  await once(server, 'listening');
  return (server.address() as net.AddressInfo).port;
});

function createEcho({ protocol, tls }: EchoOptions): net.Server {
  if (protocol === 'socket') return net.createServer({ noDelay: true }, echo);
  if (protocol === 'http2')
    return http2.createServer().on('stream', (stream: http2.ServerHttp2Stream) => {
      stream.respond({ ':status': 200 });
      echo(stream);
    });
  return tls === undefined
    ? http.createServer(echoJson)
    : https.createServer({ cert: readFileSync(tls.cert), key: readFileSync(tls.key) }, echoJson);
}

/** A client that is killed resets its connections. */
function echo(stream: net.Socket | http2.ServerHttp2Stream): void {
  stream.on('data', (bytes: Buffer) => stream.write(bytes));
  stream.on('error', () => stream.destroy());
}

/** Parses the body, and answers with the fields of `:next`. */
function echoJson(request: http.IncomingMessage, response: http.ServerResponse): void {
  const chunks: Buffer[] = [];
  request.on('data', (chunk: Buffer) => chunks.push(chunk));
  request.on('end', () => {
    const { key } = JSON.parse(Buffer.concat(chunks).toString()) as { key: string };
    const body = JSON.stringify({ key, seq: '1', first: '1', last: '1' });
    response
      .writeHead(200, { 'content-type': 'application/json', 'content-length': Buffer.byteLength(body) })
      .end(body);
  });
}
