// Every recipe in this folder uses this client.
import { SeqClient } from 'seqsvr/client';
import { isVisible } from './queries.ts';

export const client = SeqClient.lazy({
  endpoints: (process.env['SEQSVR_ENDPOINTS'] ?? '127.0.0.1:7070').split(','),
  // This optional check looks for each record just before the client reports it as committed, and so finds a forgotten
  // `transaction`. It costs a query for each write, so it runs only in development.
  isVisible: process.env['NODE_ENV'] === 'production' ? undefined : isVisible,
});
