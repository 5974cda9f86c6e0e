// This process runs all the incorrect writers until it is killed. Its argument is WriterSettings as JSON.
import { LateCommit, SeqError } from '../../src/client/client.ts';
import { type SqlAddress, SqlPool, sqlStateOf } from '../harness/processes/sql-pool.ts';
import { SeededRandom } from '../harness/seeded-random.ts';
import { connect } from '../harness/load/reader-service.ts';
import { inboxesOf, WRONG_WRITES } from './wrong-writes.ts';

const SENDERS_PER_MISTAKE = 2;

export interface WriterSettings {
  readonly endpoints: readonly string[];
  readonly address: SqlAddress;
}

process.on('disconnect', () => process.exit());
const { endpoints, address } = JSON.parse(process.argv[2]!) as WriterSettings;
const [client, otherClient] = await Promise.all([connect(endpoints), connect(endpoints)]);
const random = new SeededRandom(process.pid);

async function sendForever(mistake: string): Promise<never> {
  const [pool, inboxes] = [new SqlPool(address), inboxesOf(mistake)];
  for (let isRetry = false; ;) {
    const [inbox, otherInbox] = [random.pick(inboxes), random.pick(inboxes)];
    try {
      await WRONG_WRITES[mistake]!({ client, otherClient, pool, inbox, otherInbox, isRetry });
      isRetry = false;
    } catch (error) {
      if (error instanceof LateCommit) continue;
      if (!(error instanceof SeqError) && !['40001', '40P01'].includes(sqlStateOf(error) ?? '')) throw error;
      isRetry = true;
    }
  }
}

await Promise.all(
  Object.keys(WRONG_WRITES).flatMap((mistake) =>
    Array.from({ length: SENDERS_PER_MISTAKE }, () => sendForever(mistake)),
  ),
);
