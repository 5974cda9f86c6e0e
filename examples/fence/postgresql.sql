-- The mark for PostgreSQL. Each named block is one step, and :name is a parameter. See README.md.
-- The row lock makes the mark safe.
-- The advisory lock makes it fair: later writers queue behind a waiting reader.

-- name: schema
CREATE TABLE marks (
  counter text PRIMARY KEY,
  mark    bigint NOT NULL
);
CREATE TABLE records (
  counter text NOT NULL,
  id      text NOT NULL,
  seq     bigint NOT NULL,
  body    text NOT NULL,
  PRIMARY KEY (counter, id),
  UNIQUE (counter, seq)
);

-- name: create-mark
-- Commit this before the counter's first write. A row that does not exist cannot be locked.
INSERT INTO marks (counter, mark) VALUES (:counter, 0) ON CONFLICT DO NOTHING;

-- name: lock
-- The writer has taken its number. If no row comes back, a reader has passed it: roll back and take a new one.
BEGIN;
SELECT 1 FROM marks, pg_advisory_xact_lock_shared(hashtextextended(:counter, 0))
  WHERE counter = :counter AND mark < :seq FOR SHARE;

-- name: insert
-- A record that is already there was above the mark, so a retry leaves it as it is.
INSERT INTO records (counter, id, seq, body) VALUES (:counter, :id, :seq, :body) ON CONFLICT (counter, id) DO NOTHING;
COMMIT;

-- name: lock-many
-- For one transaction over many counters.
-- Unless the last statement returns a row for EVERY counter, roll back and take new numbers.
-- All writers lock in the same order, so they cannot deadlock.
BEGIN;
SELECT pg_advisory_xact_lock_shared(hashtextextended(counter, 0)) FROM unnest(CAST(:counters AS text[])) AS counter
  ORDER BY hashtextextended(counter, 0);
SELECT counter FROM marks
  JOIN unnest(CAST(:counters AS text[]), CAST(:seqs AS bigint[])) AS taken (counter, seq) USING (counter)
  WHERE mark < seq ORDER BY counter FOR SHARE OF marks;

-- name: insert-many
INSERT INTO records (counter, id, seq, body)
  SELECT counter, :id, seq, :body
  FROM unnest(CAST(:counters AS text[]), CAST(:seqs AS bigint[])) AS taken (counter, seq) ORDER BY counter
  ON CONFLICT (counter, id) DO NOTHING;
COMMIT;

-- name: raise
-- The reader commits this in a transaction of its own. It waits for the writers that hold the lock.
INSERT INTO marks (counter, mark) SELECT :counter, CAST(:up_to AS bigint)
  FROM pg_advisory_xact_lock(hashtextextended(:counter, 0))
  ON CONFLICT (counter) DO UPDATE SET mark = GREATEST(marks.mark, excluded.mark);

-- name: read
-- Begin only AFTER the raise has committed, and on the primary.
SELECT seq, id, body FROM records WHERE counter = :counter AND seq > :after AND seq <= :up_to ORDER BY seq;
