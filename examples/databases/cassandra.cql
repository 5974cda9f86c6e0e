-- Each inbox is one partition, whose rows are ordered by number. cassandra.ts uses this table.
CREATE KEYSPACE chat WITH replication = {'class': 'NetworkTopologyStrategy', 'datacenter1': 3};
CREATE TABLE chat.changes (inbox text, seq bigint, id text, kind text, body text, PRIMARY KEY (inbox, seq));
