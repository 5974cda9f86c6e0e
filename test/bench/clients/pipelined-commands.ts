import { randomUUID } from 'node:crypto';
import { DEFAULT_WRITE_TIMEOUT_MS } from '../../../src/model/stable.ts';
import { times } from '../../harness/feed/scene.ts';
import { RespClient, type Value } from '../../harness/interfaces/resp.ts';
import { until } from '../../harness/until.ts';
import type { Target } from '../servers/server.ts';
import type { Stage } from '../stage.ts';
import type { Generator } from './generators.ts';

const CONNECTION_COUNT = 2;
const PIPELINE_LENGTH = 64;
const KEY_COUNT = 100 * PIPELINE_LENGTH;

/** Sends the commands of a library's call in full pipelines. A `poll` finds nothing new. */
export async function pipelinedCommands(
  stage: Stage,
  { addresses }: Target,
  load: 'INCR' | 'write' | 'poll',
): Promise<Generator> {
  const connections = times(CONNECTION_COUNT, () => new RespClient(addresses[0]!));
  await stage.keep({ stop: () => Promise.all(connections.map(({ socket, closed }) => (socket.destroy(), closed))) });
  const keys = times(KEY_COUNT, (at) => `${load}/${at}`);
  const cursors = new Map<string, bigint>();

  async function write(connection: RespClient, some: readonly string[]): Promise<void> {
    const commands = some.map((key) => `SEQ.RESERVE ID unordered-${randomUUID().slice(-22)} key ${key}`);
    const reserved = (await send(connection, commands)) as [ticket: string, seq: bigint][];
    for (const [at, [, seq]] of reserved.entries()) cursors.set(some[at]!, seq);
    await send(
      connection,
      reserved.map(([ticket]) => `SEQ.SETTLE ${ticket} 1`),
    );
  }
  const commandOf = (key: string): string =>
    load === 'INCR' ? `INCR ${key}` : `SEQ.STABLE EARLY key ${key} ${cursors.get(key)} 0`;

  if (load === 'poll') {
    for (let first = 0; first < KEY_COUNT; first += PIPELINE_LENGTH)
      await write(connections[0]!, keys.slice(first, first + PIPELINE_LENGTH));
    await untilStable(connections[0]!, keys);
  }
  const run = async (seconds: number): Promise<number> => {
    const endMs = performance.now() + 1_000 * seconds;
    let callCount = 0;
    const callUntilEnd = async (connection: RespClient): Promise<void> => {
      for (; performance.now() < endMs; callCount += PIPELINE_LENGTH) {
        const some = times(PIPELINE_LENGTH, () => keys[Math.floor(Math.random() * KEY_COUNT)]!);
        await (load === 'write' ? write(connection, some) : send(connection, some.map(commandOf)));
      }
    };
    await Promise.all(connections.map(callUntilEnd));
    return callCount;
  };
  return { run, pids: [] };
}

/** A new owner knows no stable numbers for a write timeout. Until then a poll is not idle, and costs twice as much. */
async function untilStable(connection: RespClient, keys: readonly string[]): Promise<void> {
  const commands = keys.map((key) => `SEQ.STABLE key ${key} 0`);
  await until('all keys have stable numbers', 3 * DEFAULT_WRITE_TIMEOUT_MS, async () => {
    const replies = (await send(connection, commands)) as Value[][];
    return replies.every((rows) => rows.length > 0) || undefined;
  });
}

/** Throws if a command fails. */
async function send(connection: RespClient, commands: readonly string[]): Promise<Value[]> {
  const replies = await Promise.all(connection.pipeline(commands));
  const error = replies.find((reply) => typeof reply === 'string' && reply.startsWith('-'));
  if (error !== undefined) throw new Error(`a pipelined command failed: ${JSON.stringify(error)}`);
  return replies;
}
