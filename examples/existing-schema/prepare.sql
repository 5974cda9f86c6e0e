-- Run these statements for each table in each database, after you have installed the mark. A table that lacks the
-- column workspace needs that column too. Run them outside a transaction, because CONCURRENTLY refuses one.
ALTER TABLE issues ADD seq bigint, ADD is_deleted boolean NOT NULL DEFAULT false;
CREATE INDEX CONCURRENTLY ON issues (workspace, seq);

-- All tables name the same feed, workspaces, because they share their counters. From here on, the table rejects a
-- DELETE and a row without a number, so pause the old writers until the new code runs.
CALL seqsvr_mark.protect('workspaces', 'issues', 'workspace', 'seq', '');
