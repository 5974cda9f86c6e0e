import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { type Browser, chromium } from 'playwright-core';
import { freePorts } from '../harness/ports.js';
import { until } from '../harness/until.js';
import { projectRoot } from '../harness/project-root.js';

const MAIN = join(projectRoot, 'dist', 'src', 'cli', 'main.js');
const READY_LIMIT_MS = 60_000;
const FLAGS = [
  '--disable-gpu',
  '--disable-quic',
  '--no-first-run',
  '--disable-background-networking',
  '--disable-component-update',
  '--disable-sync',
];

/** Starts the Chromium on PATH. Returns `undefined` if there is none. */
export async function launchChromium(): Promise<Browser | undefined> {
  const folders = (process.env['PATH'] ?? '').split(delimiter);
  const executablePath = folders
    .flatMap((folder) => [join(folder, 'chromium'), join(folder, 'chromium-browser')])
    .find(existsSync);
  return executablePath === undefined ? undefined : chromium.launch({ executablePath, args: FLAGS });
}

export interface DevCluster {
  readonly consoleUrl: string;
  readonly httpUrl: string;
  /** Resolves to everything that the command printed. */
  seqctl(...args: string[]): Promise<string>;
  /** Stops the cluster and deletes its data. */
  stop(): Promise<void>;
}

export async function startDevCluster(): Promise<DevCluster> {
  const data = mkdtempSync(join(tmpdir(), 'seqsvr-console-'));
  const [port] = await freePorts(1);
  const child = spawn(process.execPath, [MAIN, 'dev', '--data', data, '--port', String(port)], {
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const exited = once(child, 'exit');
  let text = '';
  child.stdout.on('data', (chunk) => (text += String(chunk)));
  const stop = async (): Promise<void> => {
    child.kill('SIGTERM');
    await exited;
    rmSync(data, { recursive: true });
  };
  const seqctl = (...args: string[]): Promise<string> =>
    new Promise(
      (resolve) =>
        void execFile(process.execPath, [MAIN, ...args, '--endpoints', `127.0.0.1:${port}`], (_error, out, talk) =>
          resolve(out + talk),
        ),
    );
  try {
    const consoleUrl = await until(
      'the console address',
      READY_LIMIT_MS,
      () => /^console: (http:\/\/127\.0\.0\.1:\d+\/\S*)$/m.exec(text)?.[1],
    );
    return { consoleUrl, httpUrl: `http://${/HTTP is at (\S+)/.exec(text)?.[1]}/`, seqctl, stop };
  } catch (error) {
    await stop();
    throw error;
  }
}
