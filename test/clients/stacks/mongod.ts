import { existsSync, mkdtempSync } from 'node:fs';
import { createRequire } from 'node:module';
import { join } from 'node:path';
import { messageOf } from '../../../src/base/errors.ts';
import { freePort } from '../../harness/ports.ts';
import { findProgram } from '../../harness/processes/find-program.ts';
import { GuardedProcess } from '../../harness/processes/guarded-process.ts';
import { projectRoot } from '../../harness/project-root.ts';
import { until } from '../../harness/until.ts';
import { STACKS_FOLDER } from './recipes.ts';

const START_LIMIT_MS = 60_000;
/** Where `.ci/install` puts it. */
const INSTALLED = join(projectRoot, 'node_modules/.cache/mongodb/bin/mongod');

export function findMongod(): string | undefined {
  return existsSync(INSTALLED) ? INSTALLED : findProgram('mongod');
}

/** Starts a replica set of one member, because a standalone server has no transactions. */
export async function startMongod(program: string, folder: string): Promise<{ url: string; stop(): Promise<void> }> {
  const port = await freePort();
  const dataDir = mkdtempSync(join(folder, 'mongodb-'));
  const args = [`--dbpath=${dataDir}`, `--port=${port}`, '--bind_ip=127.0.0.1', '--nounixsocket', '--replSet=test'];
  const server = new GuardedProcess({ program, args, logFile: join(folder, 'mongodb.log') });
  const host = `127.0.0.1:${port}`;
  const url = `mongodb://${host}/test?directConnection=true`;
  const { MongoClient } = createRequire(`${STACKS_FOLDER}/`)('mongodb');
  const client = new MongoClient(url, { serverSelectionTimeoutMS: START_LIMIT_MS });
  try {
    const admin = client.db('admin');
    await admin.command({ replSetInitiate: { _id: 'test', members: [{ _id: 0, host }] } });
    const isPrimary = async () => (await admin.command({ hello: 1 })).isWritablePrimary || undefined;
    await until('MongoDB has a primary', START_LIMIT_MS, isPrimary);
  } catch (cause) {
    await server.stop();
    throw new Error(`${messageOf(cause)}\n${server.lastWords()}`, { cause });
  } finally {
    await client.close();
  }
  return { url, stop: () => server.stop() };
}
