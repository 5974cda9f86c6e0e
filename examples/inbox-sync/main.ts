import { type ChildProcess, fork } from 'node:child_process';
import { randomUUID } from 'node:crypto';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { SeqClient } from 'seqsvr/client';
import { Device, findProblems, request } from './device.js';
import { pidOfOwner } from './kill.js';
import type { ServerSettings } from './server.js';
import { isPostgresUrl, type Message, openStore } from './store.js';

const USAGE = `Usage: node dist/examples/inbox-sync/main.js [options]

  --endpoints LIST    nodes of a running cluster, comma-separated (default 127.0.0.1:7070)
  --uid UID           whose inbox (default 42)
  --messages N        how many messages are sent, 1 to 10000 (default 300)
  --input FILE        send the lines of this file, again and again, instead of made-up texts
  --postgres URL      keep the messages in PostgreSQL, in the table inbox_messages (default: a temporary folder)
  --plain             use next() and the highest number as the cursor, to see what that loses
  --kill auto         half way, beside one server, kill -9 the AllocSvr that serves the uid (this machine only)
  --kill-pid PID      half way, kill -9 this process instead
`;

const SERVER_COUNT = 2;
/** How many messages are on their way to the inbox at once. */
const SENDING_MAX = 8;
const MESSAGES_MAX = 10_000;
const ATTEMPTS_MAX = 10;
const RETRY_AFTER_MS = 50;
/** How long the devices may take after the last message. A dead writer holds them for one write timeout. */
const CATCH_UP_LIMIT_MS = 120_000;

interface Settings {
  readonly endpoints: string[];
  readonly uid: bigint;
  readonly texts: readonly string[];
  readonly postgres: string | undefined;
  readonly isPlain: boolean;
  readonly kill: 'auto' | number | undefined;
}

/** The server processes, behind what a load balancer would do. */
class Servers {
  readonly #settings: ServerSettings;
  readonly #processes: ChildProcess[] = [];
  readonly #urls: string[] = [];
  #callCount = 0;

  constructor(settings: ServerSettings) {
    this.#settings = settings;
  }

  async start(index: number): Promise<void> {
    const child = fork(new URL('server.js', import.meta.url));
    this.#processes[index] = child;
    child.send(this.#settings);
    this.#urls[index] = await new Promise<string>((resolve, reject) => {
      child.once('message', resolve).once('exit', () => reject(new Error(`server ${index + 1} did not start`)));
    });
    console.log(`server ${index + 1} listens on ${this.#urls[index]}`);
  }

  kill(index: number): void {
    this.#processes[index]?.kill('SIGKILL');
  }

  /** Calls the servers in turn until one succeeds. */
  async call<Value>(act: (url: string) => Promise<Value>, signal: AbortSignal): Promise<Value> {
    const first = this.#callCount++;
    for (let attempt = 1; ; attempt++) {
      try {
        return await act(this.#urls[(first + attempt) % SERVER_COUNT] ?? '');
      } catch (error) {
        if (attempt === ATTEMPTS_MAX) throw error;
        await sleep(RETRY_AFTER_MS, undefined, { signal });
      }
    }
  }
}

interface Demo extends Settings {
  readonly client: SeqClient;
  readonly servers: Servers;
  readonly signal: AbortSignal;
}

/** Sends, kills, syncs and checks. Returns the exit code. */
async function run(settings: Settings): Promise<number> {
  const { endpoints, uid, postgres, isPlain } = settings;
  await using client = await SeqClient.connect({ endpoints });
  const location = postgres ?? mkdtempSync(join(tmpdir(), 'inbox-sync-'));
  const servers = new Servers({ endpoints, location, isPlain });
  const done = new AbortController();
  const demo = { ...settings, client, servers, signal: done.signal };
  try {
    // Create the table once, before the servers can race for it.
    await (await openStore(location)).close();
    for (let index = 0; index < SERVER_COUNT; index++) await servers.start(index);
    console.log(`inbox of uid ${uid}: sending ${settings.texts.length} messages`);
    const devices = [new Device('phone (push)'), new Device('tablet (long poll)')] as const;
    const sent = await Promise.race([sendAndWait(demo, devices), stayOnline(demo, devices[0], 'listen'), stayOnline(demo, devices[1], 'sync')]);
    return report(devices, sent);
  } finally {
    done.abort();
    for (let index = 0; index < SERVER_COUNT; index++) servers.kill(index);
    if (postgres === undefined) rmSync(location, { recursive: true, maxRetries: ATTEMPTS_MAX });
  }
}

/** Ends only by rejecting: when the demo is over, or when no server answers. */
async function stayOnline({ servers, uid, signal }: Demo, device: Device, how: 'listen' | 'sync'): Promise<never> {
  for (;;) await servers.call((url) => device[how](`${url}/inboxes/${uid}`, AbortSignal.any([signal])), signal);
}

/** Sends every text, with the crashes half way, and waits until each device's cursor has passed the last number. */
async function sendAndWait(demo: Demo, devices: readonly Device[]): Promise<Message[]> {
  const sent: Message[] = [];
  const unsent = demo.texts.entries();
  const sendInTurn = async (): Promise<void> => {
    for (const [index, text] of unsent) {
      if (index === Math.floor(demo.texts.length / 2)) await crash(demo);
      sent.push(await send(demo, text));
    }
  };
  await Promise.all(Array.from({ length: SENDING_MAX }, sendInTurn));
  const last = sent.reduce((max, { seq }) => (seq > max ? seq : max), 0n);
  console.log(`all sent, up to number ${last}; waiting for the devices`);
  const deadlineMs = performance.now() + CATCH_UP_LIMIT_MS;
  while (devices.some(({ cursor }) => cursor < last) && performance.now() < deadlineMs)
    await sleep(RETRY_AFTER_MS, undefined, { signal: demo.signal });
  return sent;
}

/** Every attempt has the same id, because a server may die after it has stored the message. */
function send({ servers, uid, signal }: Demo, text: string): Promise<Message> {
  const id = randomUUID();
  return servers.call(async (url) => {
    const response = await request(`${url}/inboxes/${uid}/messages/${id}`, { method: 'PUT', body: text });
    const { seq } = (await response.json()) as { seq: string };
    return { id, seq: BigInt(seq), text };
  }, signal);
}

async function crash({ client, servers, uid, kill, signal }: Demo): Promise<void> {
  console.log('half way: kill -9 of server 1');
  servers.kill(0);
  if (kill !== undefined) {
    const { name, pid } = kill === 'auto' ? await pidOfOwner(client, uid) : { name: 'process', pid: kill };
    console.log(`half way: kill -9 of ${name} (pid ${pid})`);
    process.kill(pid, 'SIGKILL');
  }
  signal.throwIfAborted();
  await servers.start(0);
}

function report(devices: readonly Device[], sent: readonly Message[]): number {
  for (const { name, messages } of devices) console.log(`${name}: ${messages.length} messages`);
  const problems = devices.flatMap((device) => findProblems(device, sent));
  for (const problem of problems.slice(0, 3)) console.log(`WRONG: ${problem}`);
  console.log(problems.length === 0 ? 'OK: every device holds every message once, in order.' : `FAILED: ${problems.length} problems.`);
  return problems.length === 0 ? 0 : 1;
}

/** Throws an Error with the value and the rule. */
function parseSettings(args: string[]): Settings {
  const { values } = parseArgs({
    args,
    options: {
      endpoints: { type: 'string', default: '127.0.0.1:7070' },
      uid: { type: 'string', default: '42' },
      messages: { type: 'string', default: '300' },
      input: { type: 'string' },
      postgres: { type: 'string' },
      plain: { type: 'boolean', default: false },
      kill: { type: 'string' },
      'kill-pid': { type: 'string' },
    },
  });
  const count = parseWhole(values.messages, '--messages', MESSAGES_MAX);
  const lines = values.input === undefined ? undefined : readLines(values.input);
  if (values.kill !== undefined && values.kill !== 'auto') throw new Error(`--kill must be auto, got '${values.kill}'; for a pid use --kill-pid`);
  if (values.kill !== undefined && values['kill-pid'] !== undefined) throw new Error('--kill and --kill-pid exclude each other');
  if (values.postgres !== undefined && !isPostgresUrl(values.postgres)) throw new Error('--postgres must be a URL that begins with postgresql://');
  return {
    postgres: values.postgres,
    isPlain: values.plain,
    endpoints: values.endpoints.split(','),
    uid: parseUid(values.uid),
    texts: Array.from({ length: count }, (_, index) => lines?.[index % lines.length] ?? `message ${index + 1}`),
    kill: values['kill-pid'] === undefined ? values.kill : parseWhole(values['kill-pid'], '--kill-pid', 2 ** 22),
  };
}

/** The client checks the range. */
function parseUid(text: string): bigint {
  if (!/^\d{1,20}$/.test(text)) throw new Error(`--uid must be a decimal number, got '${text}'`);
  return BigInt(text);
}

function messageOf(error: unknown): string {
  return error instanceof Error ? error.message : String(error);
}

function parseWhole(text: string, what: string, max: number): number {
  const value = /^\d+$/.test(text) ? Number(text) : 0;
  if (value < 1 || value > max) throw new Error(`${what} must be a whole number in [1, ${max}], got '${text}'`);
  return value;
}

function readLines(path: string): string[] {
  const lines = readFileSync(path, 'utf8')
    .split(/\r?\n/)
    .filter((line) => line.trim() !== '');
  if (lines.length === 0) throw new Error(`--input ${path} has no line of text`);
  return lines;
}

/** Returns the exit code: 0 all well, 1 it went wrong, 2 wrong arguments. */
async function main(args: string[]): Promise<number> {
  if (args.includes('--help') || args.includes('-h')) {
    console.log(USAGE);
    return 0;
  }
  let settings: Settings;
  try {
    settings = parseSettings(args);
  } catch (error) {
    console.error(`inbox-sync: ${messageOf(error)}\n\n${USAGE}`);
    return 2;
  }
  try {
    return await run(settings);
  } catch (error) {
    console.error(`inbox-sync: ${messageOf(error)}`);
    return 1;
  }
}

process.exitCode = await main(process.argv.slice(2));
