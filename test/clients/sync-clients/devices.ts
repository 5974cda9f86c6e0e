import { randomUUID } from 'node:crypto';
import { nextTurn } from '../../harness/until.ts';
import { loadSyncClient } from './recipes.ts';

/** A published client with its database in memory. */
export interface Device {
  /** Creates a note or edits it. A `null` body deletes it. */
  put(id: string, body: string | null): Promise<void>;
  /** Pulls and pushes until the client says that it is done. WatermelonDB rejects after a failed request. */
  sync(): Promise<void>;
  /** Returns the body of each note by its id. */
  notes(): Promise<Record<string, string>>;
  close(): Promise<void>;
}

/** The two functions of a recipe. */
export interface Backend {
  pull(space: string, ...args: unknown[]): Promise<unknown>;
  push(space: string, changes: unknown): Promise<unknown>;
}

interface Note {
  readonly id: string;
  readonly body: string;
}

const RXDB_RETRY_MS = 200;
const RXDB_SCHEMA = {
  version: 0,
  type: 'object',
  primaryKey: 'id',
  required: ['id', 'body'],
  properties: { id: { type: 'string', maxLength: 100 }, body: { type: 'string' } },
};

export async function openRxDb(backend: Backend, space: string): Promise<Device> {
  const storage = loadSyncClient('rxdb/plugins/storage-memory').getRxStorageMemory();
  const name = `device-${randomUUID()}`;
  const database = await loadSyncClient('rxdb/plugins/core').createRxDatabase({ name, storage, multiInstance: false });
  const { notes } = await database.addCollections({ notes: { schema: RXDB_SCHEMA } });
  const replication = loadSyncClient('rxdb/plugins/replication').replicateRxCollection({
    collection: notes,
    replicationIdentifier: space,
    retryTime: RXDB_RETRY_MS,
    pull: { handler: (checkpoint: unknown, size: number) => backend.pull(space, checkpoint, size).then(throughJson) },
    push: { handler: (changes: unknown) => backend.push(space, throughJson(changes)).then(throughJson) },
  });
  let isFirstSync = true;
  return {
    async put(id, body) {
      if (body === null) await notes.bulkRemove([id]);
      else await notes.incrementalUpsert({ id, body });
    },
    async sync() {
      // The replication begins by itself, and a first sync must be complete without a second one.
      if (isFirstSync) await replication.awaitInitialReplication();
      else replication.reSync();
      isFirstSync = false;
      await nextTurn();
      await replication.awaitInSync();
    },
    notes: async () => bodiesOf(await notes.find().exec()),
    close: () => database.close(),
  };
}

export async function openWatermelonDb(backend: Backend, space: string): Promise<Device> {
  const { appSchema, Database, Model, Q, tableSchema } = loadSyncClient('@nozbe/watermelondb');
  const { default: LokiJsAdapter } = loadSyncClient('@nozbe/watermelondb/adapters/lokijs');
  const { hasUnsyncedChanges, synchronize } = loadSyncClient('@nozbe/watermelondb/sync');
  loadSyncClient('@nozbe/watermelondb/utils/common/logger').default.silence();
  const columns = Object.entries({ body: 'string', rev: 'number' }).map(([name, type]) => ({ name, type }));
  const adapter = new LokiJsAdapter({
    dbName: randomUUID(),
    schema: appSchema({ version: 1, tables: [tableSchema({ name: 'notes', columns })] }),
    useWebWorker: false,
    useIncrementalIndexedDB: false,
    extraLokiOptions: { autosave: false },
  });
  const database = new Database({ adapter, modelClasses: [Object.assign(class extends Model {}, { table: 'notes' })] });
  const notes = database.get('notes');
  const options = {
    database,
    sendCreatedAsUpdated: true,
    pullChanges: ({ lastPulledAt }: { lastPulledAt: unknown }) => backend.pull(space, lastPulledAt).then(throughJson),
    pushChanges: ({ changes }: { changes: { notes: unknown } }) => backend.push(space, throughJson(changes.notes)),
  };
  return {
    put: (id, body) =>
      database.write(async () => {
        const [note] = await notes.query(Q.where('id', id)).fetch();
        if (body === null) await note?.markAsDeleted();
        else if (note === undefined) await database.batch(notes.prepareCreateFromDirtyRaw({ id, body }));
        else await note.update(() => note._setRaw('body', body));
      }),
    async sync() {
      await synchronize(options);
      if (await hasUnsyncedChanges({ database })) throw new Error('some changes were not pushed');
    },
    notes: async () => bodiesOf((await notes.query().fetch()).map(({ _raw }: { _raw: Note }) => _raw)),
    close: () => database.write(() => database.unsafeResetDatabase()),
  };
}

export function bodiesOf(notes: readonly Note[]): Record<string, string> {
  return Object.fromEntries(notes.map(({ id, body }) => [id, body]));
}

/** An answer that cannot cross HTTP, such as one with a bigint, fails here too. */
function throughJson(value: unknown): unknown {
  return JSON.parse(JSON.stringify(value));
}
