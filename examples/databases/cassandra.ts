// This file keeps the log of log.ts in Cassandra. Create its table with cassandra.cql.
//
// If several replicas can lose power together, set `commitlog_sync` to `batch` or `group` on the servers. By default,
// Cassandra syncs its commit log only every 10 s, after it has acknowledged the writes.
import cassandra from 'cassandra-driver';
import { type Change, inboxesOn, type Log } from './log.ts';

const INSERT = 'INSERT INTO changes (inbox, seq, id, kind, body) VALUES (?, ?, ?, ?, ?)';
const SELECT = 'SELECT seq, id, kind, body FROM changes WHERE inbox = ? AND seq > ? LIMIT ?';

export const db = new cassandra.Client({
  contactPoints: process.env['CASSANDRA_HOSTS']!.split(','),
  localDataCenter: 'datacenter1',
  keyspace: 'chat',
  socketOptions: { readTimeout: 4_000 },
  queryOptions: {
    // Only a prepared statement tells the driver that `seq` is a bigint.
    prepare: true,
    // The driver retries an idempotent statement on another node.
    isIdempotent: true,
    // In one data centre, a write's quorum and a read's quorum share a replica, so the read sees the write. With the
    // driver's default, LOCAL_ONE, a cursor can pass rows that a replica missed while it was paused.
    consistency: cassandra.types.consistencies.localQuorum,
  },
});

export const log: Log = {
  append: (inbox, { seq, id, kind, body }) => db.execute(INSERT, [inbox, seq, id, kind, body]),
  async read(inbox, after, limit) {
    const result = await db.execute(SELECT, [inbox, String(after), limit]);
    const changes: Change[] = [];
    // Iterating over the result fetches all of the driver's pages, whereas `result.rows` has only the first.
    for await (const { seq, id, kind, body } of result) changes.push({ seq: String(seq), id, kind, body });
    return changes;
  },
};

export const inboxes = inboxesOn(log);
