CREATE TABLE IF NOT EXISTS messages (
  inbox text NOT NULL,
  id text NOT NULL,
  seq bigint NOT NULL,
  body text NOT NULL,
  PRIMARY KEY (inbox, id)
);
CREATE INDEX IF NOT EXISTS messages_by_seq ON messages (inbox, seq);
