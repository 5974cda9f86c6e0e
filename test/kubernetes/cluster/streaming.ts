import type { ChildProcess } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, readFileSync } from 'node:fs';
import type { IncomingMessage } from 'node:http';
import { createServer } from 'node:https';
import type { Duplex } from 'node:stream';
import { exitCodeOf } from './container.ts';
import type { ControlPlane } from './control-plane.ts';
import { NODE_ADDRESS } from './network.ts';
import type { PodWorker } from './pod-worker.ts';

export const KUBELET_PORT = 10250;
/** RFC 6455, 1.3. */
const WEBSOCKET_GUID = '258EAFA5-E914-47DA-95CA-C5AB0DC85B11';
const OPCODE = { binary: 2, close: 8, ping: 9, pong: 10 };
/** The first byte of a message in `v5.channel.k8s.io`. */
const CHANNEL = { stdin: 0, stdout: 1, stderr: 2, status: 3, close: 255 };
const CHUNK_BYTES = 32_768;

/** The kubelet's port, to which the API server passes `kubectl logs` and `kubectl exec`. */
export function serveStreams(
  tls: ControlPlane['tls'],
  workerOf: (namespace: string, pod: string) => PodWorker | undefined,
): void {
  const targetOf = ({ url = '' }: IncomingMessage) => {
    const { pathname, searchParams } = new URL(url, 'https://kubelet');
    const [namespace = '', pod = '', container = ''] = pathname.split('/').slice(2);
    return { worker: workerOf(namespace, pod), container, searchParams };
  };
  const server = createServer(tls, (request, response) => {
    const { worker, container } = targetOf(request);
    const file = worker?.logFileOf(container) ?? '';
    if (existsSync(file)) response.end(readFileSync(file));
    else response.writeHead(400).end(`container ${container} has not started`);
  });
  server.on('upgrade', (request, socket) => {
    socket.on('error', () => socket.destroy());
    const { worker, container, searchParams } = targetOf(request);
    const run = worker?.runs.get(container);
    if (run === undefined || run.exitCode !== undefined) {
      socket.end(`HTTP/1.1 500 Error\r\n\r\ncontainer ${container} is not running`);
      return;
    }
    const accept = createHash('sha1')
      .update(`${request.headers['sec-websocket-key']}${WEBSOCKET_GUID}`)
      .digest('base64');
    const headers = [
      'Upgrade: websocket',
      'Connection: Upgrade',
      `Sec-WebSocket-Accept: ${accept}`,
      'Sec-WebSocket-Protocol: v5.channel.k8s.io',
    ];
    socket.write(['HTTP/1.1 101 Switching Protocols', ...headers, '', ''].join('\r\n'));
    const child = run.exec(searchParams.getAll('command'));
    if (!searchParams.has('input')) child.stdin!.end();
    void relay(socket, child);
  });
  server.listen(KUBELET_PORT, NODE_ADDRESS);
}

async function relay(socket: Duplex, child: ChildProcess): Promise<void> {
  const send = (channel: number, data: Buffer): void => {
    for (let at = 0; at < data.length; at += CHUNK_BYTES)
      socket.write(frameOf(OPCODE.binary, Buffer.concat([Buffer.of(channel), data.subarray(at, at + CHUNK_BYTES)])));
  };
  child.stdout!.on('data', (data: Buffer) => send(CHANNEL.stdout, data));
  child.stderr!.on('data', (data: Buffer) => send(CHANNEL.stderr, data));
  // A command may exit without reading its input.
  child.stdin!.on('error', () => child.stdin!.destroy());
  readFrames(socket, (opcode, payload) => {
    if (opcode === OPCODE.ping) socket.write(frameOf(OPCODE.pong, payload));
    if (opcode !== OPCODE.binary) return;
    if (payload[0] === CHANNEL.stdin) child.stdin!.write(payload.subarray(1));
    if (payload[0] === CHANNEL.close) child.stdin!.end();
  });
  const code = await exitCodeOf(child);
  const failure = {
    status: 'Failure',
    reason: 'NonZeroExitCode',
    details: { causes: [{ reason: 'ExitCode', message: `${code}` }] },
  };
  send(CHANNEL.status, Buffer.from(JSON.stringify(code === 0 ? { status: 'Success' } : failure)));
  // 1000 is a normal closure.
  socket.end(frameOf(OPCODE.close, Buffer.of(0x03, 0xe8)));
}

/** A final, unmasked frame with less than 64 KiB. */
function frameOf(opcode: number, payload: Buffer): Buffer {
  const length = payload.length < 126 ? [payload.length] : [126, payload.length >> 8, payload.length & 0xff];
  return Buffer.concat([Buffer.of(0x80 | opcode, ...length), payload]);
}

/** Reads a client's masked frames. kubectl sends each message as one frame of less than 64 KiB. */
function readFrames(socket: Duplex, onFrame: (opcode: number, payload: Buffer) => void): void {
  let unread = Buffer.alloc(0);
  socket.on('data', (data: Buffer) => {
    unread = Buffer.concat([unread, data]);
    while (unread.length >= 6) {
      const shortLength = unread[1]! & 0x7f;
      const [maskAt, length] = shortLength === 126 ? [4, unread.readUInt16BE(2)] : [2, shortLength];
      const end = maskAt + 4 + length;
      if (unread.length < end) return;
      const mask = unread.subarray(maskAt, maskAt + 4);
      onFrame(unread[0]! & 0x0f, Buffer.from(unread.subarray(maskAt + 4, end).map((byte, at) => byte ^ mask[at % 4]!)));
      unread = unread.subarray(end);
    }
  });
}
