import type { EntityManager } from '@mikro-orm/core';
import type { Work } from 'seqsvr/client';
import { client } from './seq.ts';

/**
 * Call this wherever you called `em.transactional(work)`. The callback of a `write` only needs to create or change an
 * entity, because `client.transaction` flushes the entity manager before the commit.
 */
export const transaction = <T>(em: EntityManager, work: Work<EntityManager, T>) =>
  client.transaction((run) => em.transactional(run), work);
