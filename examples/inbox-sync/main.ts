import { randomUUID } from 'node:crypto';
import { readFileSync } from 'node:fs';
import type { AddressInfo } from 'node:net';
import { setTimeout as sleep } from 'node:timers/promises';
import { parseArgs } from 'node:util';
import { SeqClient } from 'seqsvr/client';
import { follow } from 'seqsvr/device';
import { startBalancer, supervise } from './balancer.ts';
import { findProblems, type Sent } from './check.ts';
import { Device } from './device.ts';
import { pidOfOwner } from './kill.ts';
import { Servers } from './servers.ts';

const USAGE = `Usage: node examples/inbox-sync/main.ts [options]

  --endpoints LIST    nodes of a running cluster, comma-separated (default 127.0.0.1:7070)
  --uid UID           whose inbox (default 42)
  --messages N        how many messages are sent, 1 to 10000 (default 300)
  --input FILE        send the lines of this file, again and again, instead of made-up texts
  --postgres URL      keep the messages in PostgreSQL, in the table inbox_entries (default: a temporary folder)
  --mark              with --postgres, add a trigger that rejects any write behind a reader
  --plain             use next() and the highest number as the cursor, to see what that loses
  --kill auto         half way, beside one server, kill -9 the AllocSvr that serves the uid (this machine only)
  --kill-pid PID      half way, kill -9 this process instead
  --browser PORT      send and kill nothing, but serve the inbox as a web page on this port until Ctrl-C
`;

/** How many messages are on their way to the inbox at once. */
const SENDING_MAX = 8;
const MESSAGES_MAX = 10_000;
const READ_COUNT = 10;
const CHECK_EVERY_MS = 50;
/** How long the devices may take after the last message. A dead writer holds them for one write timeout. */
const CATCH_UP_LIMIT_MS = 120_000;

interface Settings {
  readonly endpoints: string[];
  readonly uid: bigint;
  readonly texts: readonly string[];
  readonly postgres: string | undefined;
  readonly isPlain: boolean;
  readonly hasMark: boolean;
  readonly kill: 'auto' | number | undefined;
  readonly browserPort: number | undefined;
}

interface Demo extends Settings {
  readonly client: SeqClient;
  readonly servers: Servers;
  readonly signal: AbortSignal;
  readonly friend: bigint;
  readonly phone: Device;
  readonly tablet: Device;
  readonly laptop: Device;
}

interface Planned extends Sent {
  readonly uids: readonly bigint[];
  /** 0 until it is sent. */
  seq: bigint;
}

interface Answer {
  /** The number in the first recipient's inbox. */
  readonly seq?: string;
  readonly error?: string;
}

/** Sends, kills, syncs and checks. Returns the exit code. */
async function run(settings: Settings): Promise<number> {
  const { endpoints, uid, browserPort } = settings;
  await using client = await SeqClient.connect({ endpoints });
  await using servers = new Servers(settings);
  await servers.startAll();
  using cleanUp = new DisposableStack();
  const balancer = cleanUp.adopt(await startBalancer(servers, browserPort ?? 0), (it) =>
    it.close().closeAllConnections(),
  );
  const url = `http://127.0.0.1:${(balancer.address() as AddressInfo).port}`;
  if (browserPort !== undefined) {
    await supervise(servers, `${url}/?uid=${uid}`);
    return 0;
  }
  const done = new AbortController();
  const devices = {
    phone: new Device('phone'),
    tablet: new Device('tablet'),
    laptop: new Device("a friend's laptop"),
  };
  const demo = { ...settings, ...devices, friend: uid ^ 1n, client, servers, signal: done.signal };
  try {
    console.log(
      `inbox of uid ${uid}: sending ${settings.texts.length} messages, ` +
        `every third one to a group with uid ${demo.friend}`,
    );
    const online = [
      stayOnline(demo.phone, `${url}/sync/${uid}`, demo.signal),
      stayOnline(demo.tablet, `${url}/sync/${uid}`, demo.signal),
      stayOnline(demo.laptop, `${url}/sync/${demo.friend}`, demo.signal),
    ];
    return report(demo, await Promise.race([converse(demo), ...online]));
  } finally {
    done.abort();
  }
}

/** Ends only by rejecting: when the demo is over, or when a server refuses the device. */
async function stayOnline({ copy }: Device, url: string, signal: AbortSignal): Promise<never> {
  for await (const _ of follow(url, { copy, signal }));
  throw signal.reason;
}

/** Sends every text through a shutdown and a crash, and waits until the devices have caught up. */
async function converse(demo: Demo): Promise<Planned[]> {
  const { uid, friend, texts, servers, signal } = demo;
  const messages = texts.map((text, at) => ({
    id: randomUUID(),
    seq: 0n,
    text,
    uids: at % 3 === 0 ? [uid, friend] : [uid],
    isRead: at < READ_COUNT,
  }));
  const [first = { id: '', text: '' }] = messages;
  const third = Math.ceil(messages.length / 3);
  await sendAll(demo, messages.slice(0, 1));
  await sendAll(demo, messages.slice(1, third), async () => {
    console.log('a deploy: SIGTERM to server 2');
    await servers.stop(1, 'SIGTERM');
    await servers.start(1);
  });
  await sendAll(demo, messages.slice(third), () => crash(demo));

  const refused = await put(demo, `${uid},${friend}/messages/${first.id}`, `not ${first.text}`);
  console.log(`another text under the first message's id: ${refused.error ?? 'stored'}`);
  console.log(`the first message is sent again, and the phone reads the first ${READ_COUNT}`);
  const resent = await put(demo, `${friend},${uid}/messages/${first.id}`, first.text);
  const readIds = messages.filter(({ isRead }) => isRead).map(({ id }) => id);
  const receipt = await put(demo, `${uid}/receipts/${randomUUID()}`, readIds.join());

  const sentAtMs = performance.now();
  const waitFor = async (what: string, isDone: () => boolean): Promise<void> => {
    while (!isDone() && performance.now() < sentAtMs + CATCH_UP_LIMIT_MS)
      await sleep(CHECK_EVERY_MS, undefined, { signal });
    console.log(`after ${((performance.now() - sentAtMs) / 1000).toFixed(1)} s: ${what}`);
  };
  await waitFor('the phone shows the last record', () => demo.phone.unread.every(({ id }) => id !== first.id));
  const hasPassed = ({ cursor }: Device, { seq = '0' }: Answer): boolean => cursor >= BigInt(seq);
  await waitFor(
    'every cursor has passed it',
    () => hasPassed(demo.phone, receipt) && hasPassed(demo.tablet, receipt) && hasPassed(demo.laptop, resent),
  );
  return messages;
}

/** Sends several messages at a time. `event` happens half way. */
async function sendAll(demo: Demo, messages: readonly Planned[], event?: () => Promise<void>): Promise<void> {
  const unsent = messages.entries();
  const sendInTurn = async (): Promise<void> => {
    for (const [index, message] of unsent) {
      if (index === Math.floor(messages.length / 2)) await event?.();
      const { seq = '0' } = await put(demo, `${message.uids.join()}/messages/${message.id}`, message.text);
      message.seq = BigInt(seq);
    }
  };
  await Promise.all(Array.from({ length: SENDING_MAX }, sendInTurn));
}

/** Every attempt has the same id, because a server may die after it has stored the message. */
function put({ servers, signal }: Demo, path: string, body: string): Promise<Answer> {
  return servers.call(async (url) => {
    const response = await fetch(`${url}/inboxes/${path}`, { method: 'PUT', body });
    if (!response.ok && response.status !== 409)
      throw new Error(`${url} answered ${response.status}: ${await response.text()}`);
    return (await response.json()) as Answer;
  }, signal);
}

async function crash({ client, servers, uid, kill, signal }: Demo): Promise<void> {
  console.log('half way: kill -9 of server 1');
  await servers.stop(0, 'SIGKILL');
  if (kill !== undefined) {
    const { name, pid } = kill === 'auto' ? await pidOfOwner(client, uid) : { name: 'process', pid: kill };
    console.log(`half way: kill -9 of ${name} (pid ${pid})`);
    process.kill(pid, 'SIGKILL');
  }
  signal.throwIfAborted();
  await servers.start(0);
}

function report({ phone, tablet, laptop, friend }: Demo, sent: readonly Planned[]): number {
  console.log(`unread: ${phone.unread.length} on the phone, ${tablet.unread.length} on the tablet`);
  for (const { name, messages } of [laptop, phone, tablet]) console.log(`${name}: ${messages.length} messages`);
  const toFriend = sent.filter(({ uids }) => uids.includes(friend)).map((message) => ({ ...message, isRead: false }));
  const problems = [...findProblems([phone, tablet], sent), ...findProblems([laptop], toFriend)];
  for (const problem of problems.slice(0, 3)) console.log(`WRONG: ${problem}`);
  console.log(
    problems.length === 0
      ? 'OK: every device holds every message once, in order.'
      : `FAILED: ${problems.length} problems.`,
  );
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
      mark: { type: 'boolean', default: false },
      kill: { type: 'string' },
      'kill-pid': { type: 'string' },
      browser: { type: 'string' },
    },
  });
  const count = parseWhole(values.messages, '--messages', MESSAGES_MAX);
  const lines = values.input === undefined ? undefined : readLines(values.input);
  if (values.kill !== undefined && values.kill !== 'auto')
    throw new Error(`--kill must be auto, got '${values.kill}'; for a pid use --kill-pid`);
  if (values.kill !== undefined && values['kill-pid'] !== undefined)
    throw new Error('--kill and --kill-pid exclude each other');
  if (values.browser !== undefined && (values.kill ?? values['kill-pid'] ?? values.input) !== undefined)
    throw new Error('--browser cannot be combined with --kill, --kill-pid or --input');
  if (values.postgres !== undefined && !/^postgres(ql)?:\/\//.test(values.postgres))
    throw new Error('--postgres must be a URL that begins with postgresql://');
  if (values.mark && (values.postgres === undefined || values.plain))
    throw new Error('--mark needs --postgres, and cannot be combined with --plain');
  return {
    hasMark: values.mark,
    postgres: values.postgres,
    isPlain: values.plain,
    browserPort: values.browser === undefined ? undefined : parseWhole(values.browser, '--browser', 65_535),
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
