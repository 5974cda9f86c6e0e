CREATE TABLE IF NOT EXISTS messages (
  inbox text NOT NULL,
  id text NOT NULL,
  seq bigint NOT NULL,
  body text NOT NULL,
  PRIMARY KEY (inbox, id)
);
CREATE INDEX IF NOT EXISTS messages_by_seq ON messages (inbox, seq);
ALTER TABLE messages ADD COLUMN IF NOT EXISTS is_deleted boolean NOT NULL DEFAULT false;

CREATE TABLE IF NOT EXISTS users (
  name text PRIMARY KEY,
  is_active boolean NOT NULL DEFAULT true,
  lower_name text GENERATED ALWAYS AS (lower(name)) STORED UNIQUE
);
-- Inboxes that are older than this table keep their spelling.
INSERT INTO users (name) SELECT DISTINCT inbox FROM messages WHERE NOT EXISTS (SELECT 1 FROM users)
  ON CONFLICT DO NOTHING;
