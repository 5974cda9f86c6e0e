-- The fence for PostgreSQL. Each named block is one step, and :name is a parameter. See README.md.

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
SELECT 1 FROM marks WHERE counter = :counter AND mark < :seq FOR SHARE;

-- name: insert
-- A record that is already there has passed the fence, so a retry leaves it as it is.
INSERT INTO records (counter, id, seq, body) VALUES (:counter, :id, :seq, :body) ON CONFLICT (counter, id) DO NOTHING;
COMMIT;

-- name: raise
-- The reader commits this in a transaction of its own. It waits for the writers that hold the lock.
INSERT INTO marks (counter, mark) VALUES (:counter, :up_to)
  ON CONFLICT (counter) DO UPDATE SET mark = GREATEST(marks.mark, excluded.mark);

-- name: read
-- Begin only AFTER the raise has committed, and on the primary.
SELECT seq, id, body FROM records WHERE counter = :counter AND seq > :after AND seq <= :up_to ORDER BY seq;
