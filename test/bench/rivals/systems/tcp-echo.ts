import { join } from 'node:path';
import { freePorts } from '../../../jepsen/ports.js';
import { until } from '../../../jepsen/until.js';
import { GuardedProcess } from '../guarded-process.js';
import { compile } from '../native/compile.js';
import type { RivalSystem } from '../system.js';

const START_LIMIT_MS = 5_000;

/** The echo has no target of its own, because each load chooses the size of its frames. */
export interface TcpEcho extends Omit<RivalSystem, 'target'> {
  readonly port: number;
}

/** Compiles and starts the raw TCP echo, which shows what the kernel alone charges for an exchange. */
export async function startTcpEcho(folder: string): Promise<TcpEcho> {
  const [port = 0] = await freePorts(1);
  const server = new GuardedProcess({ program: compile('echo', folder), args: [String(port)], logFile: join(folder, 'echo.log') });
  try {
    await until('the C echo listens', START_LIMIT_MS, () => server.lastWords() === 'listening' || undefined);
  } catch (error) {
    console.error(server.lastWords());
    await server.stop();
    throw error;
  }
  return { name: 'C echo', port, pids: [server.pid], isShared: false, stop: () => server.stop() };
}
