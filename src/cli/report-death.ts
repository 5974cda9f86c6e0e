// The units run this program after a crash. Calls wait for it, so it has a bundle of its own, without the command line.
import { readdirSync } from 'node:fs';
import { basename } from 'node:path';
import { systemClock as clock } from '../base/clock.ts';
import { systemRandom as random } from '../base/random.ts';
import { ExitReporter, type ReportEvent } from '../daemon/exit-reporter.ts';
import { NOTE_SUFFIX, ProcessNote, RUNTIME_DIR_ENV } from '../daemon/process-note.ts';
import { readTls } from '../daemon/tls-files.ts';
import { TlsIdentity } from '../rpc/auth/tls.ts';
import { clientTransport } from '../rpc/transport.ts';
import { StoreClient } from '../store/client/client.ts';

/** Outlasts an election. It is short because the restart waits, and the quorum may need this machine's store. */
const LIMIT_MS = 2_000;
/** An attempt includes a first connection and its handshake, which are slow in a new process. */
const ATTEMPT_MS = 1_000;

const folder = process.env[RUNTIME_DIR_ENV] ?? '';
const files = folder === '' ? [] : readdirSync(folder).filter((file) => file.endsWith(NOTE_SUFFIX));
await Promise.all(files.map((file) => report(new ProcessNote({ folder, name: basename(file, NOTE_SUFFIX) }))));
process.exit();

async function report(note: ProcessNote): Promise<void> {
  const dead = note.provenDead();
  if (dead === undefined) return;
  const wire = clientTransport({ security: dead.tls && { identity: new TlsIdentity(readTls(dead.tls)) } });
  const { stores: endpoints, clusterId } = dead;
  const store = new StoreClient({ endpoints, clusterId, attemptTimeoutMs: ATTEMPT_MS, clock, random, wire });
  const observe = (event: ReportEvent): void => {
    if (event.type === 'deathNotReported')
      return console.error(`the next start will report the death of ${dead.allocId}: ${event.error.message}`);
    console.error(`reported the death of ${dead.allocId}`);
    note.remove();
  };
  await new ExitReporter({ store, clock, observe }).reportProven(dead, LIMIT_MS);
}
