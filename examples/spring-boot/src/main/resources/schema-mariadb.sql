-- The default collation would treat different ids as equal, such as "a", "A" and "ä".
CREATE TABLE IF NOT EXISTS messages (
  inbox varchar(506) NOT NULL,
  id varchar(255) NOT NULL,
  seq bigint NOT NULL,
  body longtext NOT NULL,
  is_deleted boolean NOT NULL DEFAULT false,
  PRIMARY KEY (inbox, id),
  INDEX messages_by_seq (inbox, seq)
) COLLATE utf8mb4_nopad_bin;

CREATE TABLE IF NOT EXISTS users (
  name varchar(506) PRIMARY KEY,
  is_active boolean NOT NULL DEFAULT true,
  lower_name varchar(506) GENERATED ALWAYS AS (lower(name)) STORED UNIQUE
) COLLATE utf8mb4_nopad_bin;
