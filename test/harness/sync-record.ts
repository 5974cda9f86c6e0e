import { type BigIntStats, readdirSync, statSync } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import { join } from 'node:path';

/** Runs `act`, and awaits `observe` before each sync of a file handle. A rejection fails that sync. */
export async function onEachSync<Value>(
  observe: (handle: FileHandle) => unknown,
  act: () => Promise<Value>,
): Promise<Value> {
  const handle = await open(new URL(import.meta.url));
  const prototype: { sync: (this: FileHandle) => Promise<void> } = Object.getPrototypeOf(handle);
  await handle.close();
  const { sync } = prototype;
  prototype.sync = async function () {
    await observe(this);
    await sync.call(this);
  };
  try {
    return await act();
  } finally {
    prototype.sync = sync;
  }
}

/** Returns the paths in `folder` whose content, entries or owner `act` changed without syncing them afterwards. */
export async function leftUnsynced(folder: string, act: () => Promise<unknown>): Promise<string[]> {
  const names = (): string[] => ['.', ...readdirSync(folder, { recursive: true, encoding: 'utf8' })];
  const stateAt = (name: string): string => stateOf(statSync(join(folder, name), { bigint: true }));
  const durable = new Set(names().map(stateAt));
  await onEachSync(async (handle) => durable.add(stateOf(await handle.stat({ bigint: true }))), act);
  return names().filter((name) => !durable.has(stateAt(name)));
}

function stateOf({ ino, size, mtimeNs, uid, gid, mode }: BigIntStats): string {
  return [ino, size, mtimeNs, uid, gid, mode].join();
}
