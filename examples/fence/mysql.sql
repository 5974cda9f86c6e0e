-- The mark for MariaDB and MySQL. Each named block is one step, and :name is a parameter. See README.md.

-- name: schema
-- Keys are compared byte by byte. A text collation would give 'Ada' and 'ada' one mark.
CREATE TABLE marks (
  counter varbinary(512) PRIMARY KEY,
  mark    bigint NOT NULL
) ENGINE = InnoDB;
CREATE TABLE records (
  counter varbinary(512) NOT NULL,
  id      varbinary(255) NOT NULL,
  seq     bigint NOT NULL,
  body    text NOT NULL,
  PRIMARY KEY (counter, id),
  UNIQUE (counter, seq)
) ENGINE = InnoDB;

-- name: create-mark
-- Commit this before the counter's first write. A row that does not exist cannot be locked.
INSERT INTO marks (counter, mark) VALUES (:counter, 0) ON DUPLICATE KEY UPDATE mark = mark;

-- name: lock
-- The writer has taken its number. If no row comes back, a reader has passed it: roll back and take a new one.
BEGIN;
SELECT 1 FROM marks WHERE counter = :counter AND mark < :seq LOCK IN SHARE MODE;

-- name: insert
-- A record that is already there was above the mark, so a retry leaves it as it is.
-- ON DUPLICATE KEY also fires if ANOTHER record has this number.
-- The NULL makes that fail with "Column 'seq' cannot be null".
INSERT INTO records (counter, id, seq, body) VALUES (:counter, :id, :seq, :body)
  ON DUPLICATE KEY UPDATE seq = IF(id = :id, seq, NULL);
COMMIT;

-- name: raise
-- The reader commits this in a transaction of its own. It waits for the writers that hold the lock.
INSERT INTO marks (counter, mark) VALUES (:counter, :up_to)
  ON DUPLICATE KEY UPDATE mark = GREATEST(mark, CAST(:up_to AS SIGNED));

-- name: read
-- Begin only AFTER the raise has committed, and on the primary.
SELECT seq, id, body FROM records WHERE counter = :counter AND seq > :after AND seq <= :up_to ORDER BY seq;
