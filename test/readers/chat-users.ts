import { Agent, type ClientRequest, request } from 'node:http';
import { createInterface } from 'node:readline';
import { SeededRandom } from '../harness/seeded-random.ts';
import { pause, until } from '../harness/until.ts';

export const ONLINE_COUNT = 3_000;
export const JOINS_PER_SECOND = 14;
const USER_COUNT = 4_000;
const GROUP_COUNT = 20;
const GROUP_SIZE = 20;
/** One in this many messages goes to a group. */
const GROUP_EVERY = 20;
/** While this many sends are in flight, further ones are skipped, which lowers the rate. */
const SENDS_IN_FLIGHT_MAX = 256;
const RETRY_MS = 200;
const TICK_MS = 5;
const JOINS_AT_ONCE = 100;
const CATCH_UP_MS = 60_000;

interface Page {
  readonly rows?: readonly { readonly id: string; readonly sentAt: string }[];
  readonly resume?: string;
  readonly reset?: boolean;
}

interface Device {
  readonly user: number;
  readonly received: Set<string>;
  /** The ids of the acknowledged messages for this user, all of which the device must receive. */
  readonly owed: string[];
  resume: string;
  /** The request that streams the device's messages, or `undefined` while the device is offline. */
  stream: ClientRequest | undefined;
  onlineSinceMs: number;
}

/**
 * Simulates the users of examples/chat, each with one device. They go online and offline, and retry each message until
 * it is acknowledged.
 */
export class ChatUsers {
  /** The delay of each message from its database insert to its arrival at a device that was online. */
  readonly delaysMs: number[] = [];
  /** What went wrong on devices, apart from a missed message. */
  readonly errors: string[] = [];
  sentCount = 0;
  owedCount = 0;
  /** The deliveries that were owed to a device while it was online. */
  owedOnlineCount = 0;
  readonly #ports: readonly number[];
  readonly #random: SeededRandom;
  readonly #agent = new Agent({ keepAlive: true });
  readonly #devices: Device[] = Array.from({ length: USER_COUNT }, (_, at) => ({
    user: at + 1,
    received: new Set(),
    owed: [],
    resume: '',
    stream: undefined,
    onlineSinceMs: Number.POSITIVE_INFINITY,
  }));

  constructor(ports: readonly number[], seed: number) {
    this.#ports = ports;
    this.#random = new SeededRandom(seed);
  }

  async arrive(): Promise<void> {
    for (let group = 0; group < GROUP_COUNT; group++)
      for (const { user } of this.#membersOf(group)) await this.#call('PUT', `/groups/${group}/members/${user}`);
    await this.#connectAll(this.#devices.slice(0, ONLINE_COUNT));
  }

  /** Sends messages at the given rate while users connect and disconnect, until `isDone` returns true. */
  async live(sendsPerSecond: number, isDone: () => boolean): Promise<void> {
    const sending = new Set<Promise<void>>();
    const startMs = performance.now();
    for (let [sendCount, joinCount] = [0, 0]; !isDone(); await pause(TICK_MS)) {
      const seconds = (performance.now() - startMs) / 1_000;
      for (; sendCount < seconds * sendsPerSecond; sendCount++) {
        if (sending.size >= SENDS_IN_FLIGHT_MAX) continue;
        const send = this.send({ toGroup: sendCount % GROUP_EVERY === 0 }).finally(() => sending.delete(send));
        sending.add(send);
      }
      for (; joinCount < seconds * JOINS_PER_SECOND; joinCount++) {
        this.#leave(this.#pick(({ stream }) => stream !== undefined));
        void this.#connect(this.#pick(({ stream }) => stream === undefined));
      }
    }
    await Promise.all(sending);
  }

  async send({ toGroup }: { readonly toGroup: boolean }): Promise<void> {
    const [id, group] = [this.#random.id128(), this.#random.below(GROUP_COUNT)];
    const from = this.#pick(() => true);
    const devices = toGroup ? this.#membersOf(group) : [from, this.#pick((other) => other !== from)];
    const to = toGroup ? { group: String(group) } : { to: devices[1]!.user };
    await this.#call('POST', '/messages', { id, from: devices[0]!.user, ...to, text: 'hello' });
    for (const { owed } of devices) owed.push(id);
    this.sentCount += 1;
    this.owedCount += devices.length;
    this.owedOnlineCount += devices.filter(({ stream }) => stream !== undefined).length;
  }

  /** Connects all devices, and returns how many acknowledged messages have not arrived after a minute. */
  async countMissed(): Promise<number> {
    await this.#connectAll(this.#devices.filter(({ stream }) => stream === undefined));
    const missedCount = () =>
      this.#devices.flatMap(({ owed, received }) => owed.filter((id) => !received.has(id))).length;
    return until('all has arrived', CATCH_UP_MS, () => (missedCount() === 0 ? 0 : undefined)).catch(missedCount);
  }

  close(): void {
    for (const device of this.#devices) this.#leave(device);
    this.#agent.destroy();
  }

  #membersOf(group: number): Device[] {
    return Array.from({ length: GROUP_SIZE }, (_, at) => this.#devices[group + (at * USER_COUNT) / GROUP_SIZE]!);
  }

  #pick(matches: (device: Device) => boolean): Device {
    for (;;) {
      const device = this.#random.pick(this.#devices);
      if (matches(device)) return device;
    }
  }

  async #connectAll(devices: readonly Device[]): Promise<void> {
    for (let at = 0; at < devices.length; at += JOINS_AT_ONCE)
      await Promise.all(devices.slice(at, at + JOINS_AT_ONCE).map((device) => this.#connect(device)));
  }

  /** Resolves once the first attempt is answered or has failed. */
  #connect(device: Device): Promise<unknown> {
    const path = `/sync/${device.user}?resume=${device.resume}`;
    const headers = { accept: 'text/event-stream' };
    const stream = request({ host: '127.0.0.1', port: this.#random.pick(this.#ports), path, headers, agent: false });
    device.stream = stream.on('error', () => undefined).end();
    device.onlineSinceMs = Number.POSITIVE_INFINITY;
    stream.on('response', (response) => {
      device.onlineSinceMs = wallMs();
      const lines = createInterface({ input: response }).on('error', () => undefined);
      lines.on(
        'line',
        (line) => /^data: .*\}$/.test(line) && this.#receive(device, JSON.parse(line.slice('data: '.length)) as Page),
      );
    });
    stream.on('close', () => void pause(RETRY_MS).then(() => device.stream === stream && this.#connect(device)));
    return new Promise((resolve) => stream.once('response', resolve).once('close', resolve));
  }

  #leave(device: Device): void {
    device.stream?.destroy();
    device.stream = undefined;
  }

  #receive(device: Device, { rows = [], resume = device.resume, reset }: Page): void {
    if (reset && device.resume !== '') this.errors.push(`the device of user ${device.user} was reset`);
    for (const { id, sentAt } of rows) {
      // Date.parse() drops fractions of a millisecond, so add them back.
      const sentMs = Date.parse(sentAt) + Number(`0.${/\.\d{3}(\d+)/.exec(sentAt)?.[1] ?? 0}`);
      if (!device.received.has(id) && sentMs > device.onlineSinceMs) this.delaysMs.push(wallMs() - sentMs);
      device.received.add(id);
    }
    device.resume = resume;
  }

  /** Retries a request at random backends until one accepts it. Throws if a backend rejects it as invalid. */
  async #call(method: string, path: string, body?: object): Promise<void> {
    for (;;) {
      const options = { host: '127.0.0.1', port: this.#random.pick(this.#ports), method, path, agent: this.#agent };
      const status = await new Promise<number | undefined>((resolve) => {
        const sent = request(options, (response) => resolve(response.resume().statusCode));
        sent.on('error', () => resolve(undefined)).end(JSON.stringify(body));
      });
      if (status === 200) return;
      if (status === 400) throw new Error(`${method} ${path} was refused: ${JSON.stringify(body)}`);
      await pause(RETRY_MS);
    }
  }
}

function wallMs(): number {
  return performance.timeOrigin + performance.now();
}
