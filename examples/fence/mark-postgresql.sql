-- The mark as a trigger for PostgreSQL. Run this file unchanged, and then call seqsvr_mark.protect. See README.md.
-- No cursor is above its counter's mark, and every change commits above it. Running the file again keeps all marks.

CREATE SCHEMA IF NOT EXISTS seqsvr_mark;

CREATE TABLE IF NOT EXISTS seqsvr_mark.tables (feed text, table_name text, PRIMARY KEY (feed, table_name));

-- Adds a table to a feed, or replaces its trigger. Devices must not depend on the ignored columns.
CREATE OR REPLACE PROCEDURE seqsvr_mark.protect(
  feed text, target regclass, counter_column text, seq_column text, ignored_columns text DEFAULT ''
) LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
DECLARE
  counter record := seqsvr_mark._column(target, counter_column);
  seq record := seqsvr_mark._column(target, seq_column);
  ignored text[] := ARRAY(
    SELECT (seqsvr_mark._column(target, trim(listed))).name
    FROM unnest(string_to_array(ignored_columns, ',')) AS listed
  );
  names jsonb := jsonb_build_object(
    'feed', feed,
    'table', target::text,
    'counter', counter.name,
    'seq', seq.name,
    'check', seqsvr_mark._check_name(feed, target::text),
    'undo_ignored', array_to_string(ARRAY(SELECT format('NEW.%1$s := OLD.%1$s;', unnest(ignored))), ' '),
    'type', format_type(counter.type, -1),
    'collate', counter.collate_clause,
    -- An extension's type, such as citext, has its = in the extension's schema.
    'type_schema', (SELECT typnamespace::regnamespace::text FROM pg_type WHERE oid = counter.type)
  );
  marked record;
BEGIN
  IF (feed ~ '^[a-z][a-z0-9_]{0,39}$') IS NOT TRUE THEN
    RAISE 'a feed name has up to 40 of a-z, 0-9 and _, and starts with a letter, got %', feed;
  ELSIF seq.type NOT IN ('bigint'::regtype, 'numeric'::regtype) THEN
    RAISE 'the number column must be an integer, got %', seq.type;
  ELSIF names->>'type' !~ '^(bigint|numeric|uuid|text|bpchar|bytea|.*\.citext)$' THEN
    RAISE 'the counter column must be text, bytes, a uuid or an integer, got %', names->>'type';
  ELSIF counter.name = seq.name OR ARRAY[counter.name, seq.name] && ignored THEN
    RAISE 'the counter column, the number column and the ignored columns must differ';
  END IF;

  -- The marks have the column's type and collation, so two spellings share a mark exactly if they select the same rows.
  CALL seqsvr_mark._run(names,
    'CREATE TABLE IF NOT EXISTS seqsvr_mark.marks_{feed} (counter {type}{collate} PRIMARY KEY, mark bigint NOT NULL)');
  marked := seqsvr_mark._column(('seqsvr_mark.marks_' || feed)::regclass, 'counter');
  IF marked.type <> counter.type OR marked.collate_clause <> counter.collate_clause THEN
    RAISE 'the counter columns of feed % must have one type and collation, got % and %',
      feed, concat(marked.type, marked.collate_clause), concat(counter.type, counter.collate_clause);
  END IF;
  CALL seqsvr_mark._create_trigger(names);
  CALL seqsvr_mark._create_raise(names);
  INSERT INTO seqsvr_mark.tables VALUES (feed, target::text) ON CONFLICT DO NOTHING;
END $$;

-- Removes a table from a feed, and with the last table the feed. Name a table that no longer exists with its schema.
CREATE OR REPLACE PROCEDURE seqsvr_mark.unprotect(feed text, target text)
LANGUAGE plpgsql SET client_min_messages = warning AS $$
DECLARE
  removed text;
BEGIN
  DELETE FROM seqsvr_mark.tables
    WHERE tables.feed = unprotect.feed AND (table_name = target OR to_regclass(table_name) = to_regclass(target))
    RETURNING table_name INTO removed;
  IF NOT FOUND THEN RAISE 'feed % has no table %', feed, target; END IF;
  EXECUTE format('DROP FUNCTION %s CASCADE', seqsvr_mark._check_name(feed, removed));
  IF NOT EXISTS (SELECT FROM seqsvr_mark.tables WHERE tables.feed = unprotect.feed) THEN
    CALL seqsvr_mark._run(jsonb_build_object('feed', feed),
      'DROP ROUTINE seqsvr_mark.raise_{feed}, seqsvr_mark._raise_{feed}; DROP TABLE seqsvr_mark.marks_{feed}');
  END IF;
END $$;

-- Creates the writers' side.
CREATE OR REPLACE PROCEDURE seqsvr_mark._create_trigger(names jsonb) LANGUAGE plpgsql AS $$
BEGIN
  CALL seqsvr_mark._run(names, $template$
    -- The function runs as its owner, so writers need no grant, and row-level security cannot hide a mark.
    CREATE OR REPLACE FUNCTION {check}() RETURNS trigger SECURITY DEFINER
    LANGUAGE plpgsql SET search_path = {type_schema}, pg_temp AS $body$
    DECLARE
      wanted {type}{collate} := NEW.{counter};
    BEGIN
      IF TG_OP = 'UPDATE' THEN
        IF wanted <> OLD.{counter} THEN
          RAISE check_violation USING MESSAGE = 'a row cannot change its counter: leave a tombstone and insert a row';
        END IF;
        IF TG_WHEN = 'BEFORE' THEN RETURN NEW; END IF;
        -- UPDATE OF would miss columns that are added later, or that another trigger changes.
        {undo_ignored}
        IF NEW *= OLD THEN RETURN NULL; END IF;
      END IF;
      IF wanted IS NULL OR coalesce(NEW.{seq}, 0) < 1 THEN
        RAISE check_violation USING MESSAGE = 'a row needs a counter and a number of at least 1';
      END IF;
      -- Unlike a row lock, this lock needs no row, and queues behind a waiting reader.
      PERFORM pg_advisory_xact_lock_shared(hash_array_extended(ARRAY[wanted], hashtext('{feed}')));
      IF current_setting('transaction_isolation') <> 'read committed' THEN
        -- The snapshot may hide a raise. In that case this statement fails with 40001.
        INSERT INTO seqsvr_mark.marks_{feed} VALUES (wanted, 0) ON CONFLICT DO NOTHING;
      END IF;
      IF EXISTS (SELECT FROM seqsvr_mark.marks_{feed} WHERE counter = wanted AND mark >= NEW.{seq}) THEN
        RAISE serialization_failure
          USING MESSAGE = format('a reader has passed number %s: roll back, and write with a new number', NEW.{seq});
      END IF;
      RETURN NULL;
    END $body$;
    REVOKE ALL ON FUNCTION {check} FROM PUBLIC;

    DROP TRIGGER IF EXISTS seqsvr_mark_{feed} ON {table};
    CREATE TRIGGER seqsvr_mark_{feed} AFTER INSERT OR UPDATE ON {table} FOR EACH ROW EXECUTE FUNCTION {check}();
  $template$);
  -- An update that moves a row to another partition fires no AFTER UPDATE trigger.
  IF (SELECT relkind = 'p' FROM pg_class WHERE oid = (names->>'table')::regclass) THEN
    CALL seqsvr_mark._run(names, $template$
      DROP TRIGGER IF EXISTS seqsvr_move_{feed} ON {table};
      CREATE TRIGGER seqsvr_move_{feed} BEFORE UPDATE ON {table} FOR EACH ROW EXECUTE FUNCTION {check}();
    $template$);
  END IF;
END $$;

-- Creates the readers' side. It has two parts, because a procedure that commits cannot run as its owner.
CREATE OR REPLACE PROCEDURE seqsvr_mark._create_raise(names jsonb) LANGUAGE plpgsql AS $$
BEGIN
  CALL seqsvr_mark._run(names, $template$
    CREATE OR REPLACE PROCEDURE seqsvr_mark.raise_{feed}(counter {type}, up_to bigint) LANGUAGE plpgsql AS $body$
    BEGIN
      COMMIT; -- This fails in a caller's transaction, which could undo the raise or read from an older snapshot.
      SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
      SET LOCAL synchronous_commit = on;
      SET LOCAL lock_timeout = '250ms'; -- New writers of the counter queue for this long.
      PERFORM seqsvr_mark._raise_{feed}(counter, up_to);
      COMMIT;
    END $body$;

    CREATE OR REPLACE FUNCTION seqsvr_mark._raise_{feed}(given {type}, up_to bigint) RETURNS void SECURITY DEFINER
    LANGUAGE plpgsql SET search_path = {type_schema}, pg_temp AS $body$
    DECLARE
      wanted {type}{collate} := given;
      unguarded text;
    BEGIN
      IF wanted IS NULL OR up_to IS NULL THEN RAISE 'the counter and up_to must not be NULL'; END IF;
      SELECT table_name INTO unguarded FROM seqsvr_mark.tables WHERE feed = '{feed}' AND NOT EXISTS (
        SELECT FROM pg_trigger
        WHERE tgrelid = to_regclass(table_name) AND tgname = 'seqsvr_mark_{feed}' AND tgenabled IN ('O', 'A')
      );
      IF unguarded IS NOT NULL THEN RAISE 'table % has lost its trigger: protect or unprotect it', unguarded; END IF;
      -- A physical replica returns here once it has caught up. Until then, the INSERT fails with 25006.
      IF EXISTS (SELECT FROM seqsvr_mark.marks_{feed} WHERE counter = wanted AND mark >= up_to) THEN RETURN; END IF;
      PERFORM pg_advisory_xact_lock(hash_array_extended(ARRAY[wanted], hashtext('{feed}')));
      INSERT INTO seqsvr_mark.marks_{feed} AS stored VALUES (wanted, up_to)
        ON CONFLICT (counter) DO UPDATE SET mark = GREATEST(stored.mark, up_to);
    END $body$;
  $template$);
END $$;

-- Finds a column by its exact name, with or without quotes. The type is widened, so int and bigint can share a feed.
CREATE OR REPLACE FUNCTION seqsvr_mark._column(
  target regclass, wanted text, OUT name text, OUT type regtype, OUT collate_clause text
) LANGUAGE plpgsql AS $$
BEGIN
  SELECT quote_ident(attname), atttypid, coalesce(' COLLATE ' || nullif(attcollation, 0)::regcollation::text, '')
    INTO name, type, collate_clause
    FROM pg_attribute
    WHERE attrelid = target AND attnum > 0 AND wanted IN (attname::text, '"' || replace(attname, '"', '""') || '"');
  IF NOT FOUND THEN RAISE undefined_column USING MESSAGE = format('table %s has no column %s', target, wanted); END IF;
  WHILE (SELECT typtype = 'd' FROM pg_type WHERE oid = type) LOOP
    SELECT typbasetype INTO type FROM pg_type WHERE oid = type;
  END LOOP;
  IF type IN ('smallint'::regtype, 'integer'::regtype) THEN type := 'bigint'; END IF;
  IF type = 'varchar'::regtype THEN type := 'text'; END IF;
END $$;

-- A hash keeps the name of the trigger's function within 63 bytes.
CREATE OR REPLACE FUNCTION seqsvr_mark._check_name(feed text, table_name text) RETURNS text LANGUAGE sql AS $$
  SELECT format('seqsvr_mark._check_%s_%s', feed, left(encode(sha256(convert_to(table_name, 'UTF8')), 'hex'), 12))
$$;

-- Replaces each {name} in the statements, and executes them.
CREATE OR REPLACE PROCEDURE seqsvr_mark._run(names jsonb, statements text) LANGUAGE plpgsql AS $$
DECLARE
  entry record;
BEGIN
  FOR entry IN SELECT * FROM jsonb_each_text(names) LOOP
    statements := replace(statements, '{' || entry.key || '}', entry.value);
  END LOOP;
  EXECUTE statements;
END $$;
