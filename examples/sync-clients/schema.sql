-- A space is what one device syncs, such as a team's notes, and has one counter.
-- A deleted note stays as a tombstone, whose body is NULL. The column rev counts the changes of a note.
CREATE TABLE notes (
  space text, id text, body text, rev int NOT NULL DEFAULT 1, seq bigint NOT NULL,
  PRIMARY KEY (space, id));
CREATE INDEX ON notes (space, seq);
