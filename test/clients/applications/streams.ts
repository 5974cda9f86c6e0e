import type { EventEmitter } from 'node:events';
import { get } from 'node:http';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import { type Application, HERE, installNodePackages, WORK } from '../languages/language.ts';

const FOLDER = join(WORK, 'websocket');

interface Listener {
  readonly onText: (text: string) => void;
  readonly onEnd: (cause: unknown) => void;
}

/** Opens a stream and returns a function that closes it. It never reconnects, which would hide a deaf follower. */
export function openStream(stream: { kind: Application['stream']; url: string }, listener: Listener): () => void {
  return (stream.kind === 'websocket' ? listenToWebsocket : openEvents)(stream.url, listener);
}

export function fetchWebsocketClient(): Promise<void> {
  return installNodePackages(FOLDER, join(HERE, 'applications', 'package.json'));
}

export function openWebsocket(url: string): EventEmitter & { terminate(): void } {
  return new (createRequire(`${FOLDER}/`)('ws'))(url);
}

function listenToWebsocket(url: string, { onText, onEnd }: Listener): () => void {
  const socket = openWebsocket(url);
  socket.on('message', (bytes) => onText(String(bytes)));
  socket.on('error', onEnd).on('close', (code) => onEnd(`close code ${code}`));
  return () => socket.terminate();
}

function openEvents(url: string, { onText, onEnd }: Listener): () => void {
  const request = get(url, { agent: false, headers: { accept: 'text/event-stream' } }, (response) => {
    createInterface({ input: response })
      .on('line', (line) => line.startsWith('data:') && onText(line.slice('data:'.length)))
      .on('error', onEnd)
      .on('close', () => onEnd(`status ${response.statusCode}`));
  });
  request.on('error', onEnd);
  return () => request.destroy();
}
