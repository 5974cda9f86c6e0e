import { randomInt } from 'node:crypto';
import { createServer, type Server } from 'node:net';
import { crc32 } from 'node:zlib';

/**
 * The range ends below the ports that a kernel gives to outgoing connections, so a stopped node finds its port free
 * again. It begins above 10080, which `fetch` refuses. The tests of older releases draw their ports from 20000 on.
 */
const PORTS_FROM = 10_100;
const PORTS_TO = 32_000;
/** The ports from PORTS_TO on serve as locks. */
const LOCK_PORT_COUNT = 700;
const BLOCK_SIZE = 500;
/** No base port is chosen among this many ports at the end of a block, so that its offsets stay inside the block. */
const OFFSET_MAX = 130;
/** A dev cluster with up to ten AllocSvrs uses this many ports above its main one. */
const DEV_PORT_COUNT = 50;
/** A block counts as full once this many random picks have hit ports that are in use. */
const DRAWS_MAX = 100;

/**
 * The ports that this process has allocated. A port may look free although it is taken, because its caller does not
 * listen yet or has stopped its node for a while.
 */
const given = new Set<number>();
let block: Promise<number> | undefined;

/** Returns different loopback ports that are free now, and that no other test gets while this process runs. */
export async function freePorts(count: number): Promise<number[]> {
  const ports: number[] = [];
  while (ports.length < count) ports.push(await freePort());
  return ports;
}

export function freePort(): Promise<number> {
  return freeBasePort([]);
}

/** Allocates a port together with its neighbours at these offsets. Throws once all blocks are in use. */
export async function freeBasePort(offsets: readonly number[]): Promise<number> {
  if (offsets.some((offset) => offset > OFFSET_MAX))
    throw new RangeError(`offsets must be at most ${OFFSET_MAX}, got ${offsets.join(', ')}`);
  const current = (block ??= claimBlock());
  const first = await current;
  for (let draw = 0; draw < DRAWS_MAX; draw++) {
    const base = randomInt(first + 1, first + BLOCK_SIZE - OFFSET_MAX);
    const ports = [base, ...offsets.map((offset) => base + offset)];
    if (ports.some((port) => given.has(port))) continue;
    for (const port of ports) given.add(port);
    const servers = await Promise.all(ports.map(listen));
    await Promise.all(servers.map(async (server) => server && new Promise((resolve) => server.close(resolve))));
    if (!servers.includes(undefined)) return base;
  }
  if (block === current) block = undefined;
  return freeBasePort(offsets);
}

/** Allocates a port with the whole range above it, in which a dev cluster chooses the ports of its nodes. */
export function freeDevPort(): Promise<number> {
  return freeBasePort(Array.from({ length: DEV_PORT_COUNT }, (_, at) => at + 1));
}

/** Returns the port that all test processes use as the lock for the named resource. */
export function lockPortOf(name: string): number {
  return PORTS_TO + (crc32(name) % LOCK_PORT_COUNT);
}

/** The port of `host:port`. */
export function portOf(address: string): number {
  return Number(address.slice(address.lastIndexOf(':') + 1));
}

/** A process owns a block while it listens on the block's first port, so even a killed process releases its blocks. */
async function claimBlock(): Promise<number> {
  for (let first = PORTS_FROM; first + BLOCK_SIZE <= PORTS_TO; first += BLOCK_SIZE)
    if ((await listen(first))?.unref() !== undefined) return first;
  throw new Error(`no block of ${BLOCK_SIZE} ports is free in [${PORTS_FROM}, ${PORTS_TO})`);
}

/** Listens on the port. Resolves with undefined if the port is in use. */
function listen(port: number): Promise<Server | undefined> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', () => resolve(undefined));
    server.listen(port, '127.0.0.1', () => resolve(server));
  });
}
