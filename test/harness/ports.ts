import { createServer, type Server } from 'node:net';

/** Below the ports that a kernel gives to outgoing connections: a node that is down must find its port free again. */
const PORTS_FROM = 20_000;
const PORTS_TO = 32_000;
const TRIES_MAX = 1_000;
/** What this process was given already: who asked first may not listen yet. */
const given = new Set<number>();

/** `count` different loopback ports that nobody listens on now, and that nobody here was given before. */
export async function freePorts(count: number): Promise<number[]> {
  const held: Server[] = [];
  const ports: number[] = [];
  try {
    for (let tries = 0; ports.length < count; tries++) {
      if (tries === TRIES_MAX) throw new Error(`no ${count} free ports in [${PORTS_FROM}, ${PORTS_TO})`);
      const port = PORTS_FROM + Math.floor(Math.random() * (PORTS_TO - PORTS_FROM));
      if (given.has(port)) continue;
      given.add(port);
      const server = await listen(port);
      if (server === undefined) continue;
      held.push(server);
      ports.push(port);
    }
    return ports;
  } finally {
    await Promise.all(held.map((server) => new Promise((resolve) => server.close(resolve))));
  }
}

export async function freePort(): Promise<number> {
  const [port] = await freePorts(1);
  return port!;
}

/** A free port whose neighbours at these offsets are free too. */
export async function freeBasePort(offsets: readonly number[]): Promise<number> {
  for (let tries = 0; tries < TRIES_MAX; tries++) {
    const base = await freePort();
    const ports = offsets.map((offset) => base + offset);
    const servers = await Promise.all(ports.map(async (port) => (given.has(port) ? undefined : listen(port))));
    await Promise.all(servers.map(async (server) => server && new Promise((resolve) => server.close(resolve))));
    for (const port of ports) given.add(port);
    if (!servers.includes(undefined)) return base;
  }
  throw new Error(`no free port with free neighbours at ${offsets.join(', ')}`);
}

/** The port of `host:port`. */
export function portOf(address: string): number {
  return Number(address.slice(address.lastIndexOf(':') + 1));
}

/** Undefined when the port is taken. */
function listen(port: number): Promise<Server | undefined> {
  return new Promise((resolve) => {
    const server = createServer();
    server.once('error', () => resolve(undefined));
    server.listen(port, '127.0.0.1', () => resolve(server));
  });
}
