import { createRequire } from 'node:module';
import { join } from 'node:path';
import { importWith } from '../../harness/examples.ts';
import { HERE, installNodePackages, WORK } from '../languages/language.ts';

const FOLDER = join(WORK, 'sync-clients');

export function fetchSyncClients(): Promise<void> {
  return installNodePackages(FOLDER, join(HERE, 'sync-clients/package.json'));
}

export function loadSyncClient(name: string) {
  return createRequire(`${FOLDER}/`)(name);
}

export function importRecipes({ endpoint, databaseUrl }: Record<'endpoint' | 'databaseUrl', string>) {
  return importWith({ SEQSVR_ENDPOINTS: endpoint, DATABASE_URL: databaseUrl }, async () => ({
    notes: await import('../../../examples/sync-clients/notes.ts'),
    rxdb: await import('../../../examples/sync-clients/rxdb.ts'),
    watermelon: await import('../../../examples/sync-clients/watermelon.ts'),
  }));
}
