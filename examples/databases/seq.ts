// Every recipe in this folder uses this client.
import { SeqClient } from 'seqsvr/client';

export const client = SeqClient.lazy({ endpoints: (process.env['SEQSVR_ENDPOINTS'] ?? '127.0.0.1:7070').split(',') });
