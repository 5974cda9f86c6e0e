-- One table holds the inboxes and the channels, so that one feed serves both.
CREATE TABLE entries (
  counter text,               -- The counter's key is inbox/USER or channel/NAME.
  id text,
  conversation text NOT NULL,
  sender text NOT NULL,
  body text,                  -- The body is NULL for a deleted message and for a read position.
  seq bigint NOT NULL,        -- This number rises with every change of the row, so that devices receive the change.
  first_seq bigint NOT NULL,  -- This is the number of the row's first write, so devices sort by it.
  read_up_to bigint,          -- This column and the next are set only in the row of a read position.
  read_early bigint[],
  PRIMARY KEY (counter, id));

-- The feed reads the first index, and the query for older messages reads the second.
CREATE INDEX ON entries (counter, seq);
CREATE INDEX ON entries (counter, conversation, first_seq);
