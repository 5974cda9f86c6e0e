-- The mark as a trigger for PostgreSQL. Run this file unchanged, and then call seqsvr_mark.protect. See docs/mark.md.
-- No cursor is above its counter's mark, and every change commits above it. Running the file again keeps all marks.

CREATE SCHEMA IF NOT EXISTS seqsvr_mark;

CREATE TABLE IF NOT EXISTS seqsvr_mark.tables (feed text, table_name text, PRIMARY KEY (feed, table_name));

-- Adds a table to a feed, or repairs its trigger and procedures. Devices must not depend on the ignored columns.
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
    'collation', quote_literal(coalesce(substring(counter.collate_clause FROM ' COLLATE (.*)'), '-')),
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
    RAISE 'the counter columns of feed % must have one type and collation, got % and %; if intended: %',
      feed, concat(marked.type, marked.collate_clause), concat(counter.type, counter.collate_clause),
      format('ALTER TABLE seqsvr_mark.marks_%1$s ALTER counter TYPE %2$s%3$s USING counter::text::%2$s',
        feed, names->>'type', counter.collate_clause);
  END IF;
  CALL seqsvr_mark._clear(feed, target);
  CALL seqsvr_mark._create_trigger(names);
  CALL seqsvr_mark._create_raise(names);
  CALL seqsvr_mark._create_try_raise(names);
  INSERT INTO seqsvr_mark.tables VALUES (feed, target::text) ON CONFLICT DO NOTHING;
  CALL seqsvr_mark._drop_leftovers(feed, counter.type);
  CALL seqsvr_mark._warn(target, ignored);
END $$;

-- Drops the feed's triggers from a table and its partitions, and removes them from the feed.
CREATE OR REPLACE PROCEDURE seqsvr_mark._clear(feed text, target regclass) LANGUAGE plpgsql AS $$
DECLARE
  family regclass[] := target || ARRAY(SELECT relid FROM pg_partition_tree(target));
  parent regclass;
  found_trigger record;
BEGIN
  SELECT above.tgrelid INTO parent FROM pg_trigger AS own JOIN pg_trigger AS above ON above.oid = own.tgparentid
    WHERE own.tgrelid = target AND own.tgname = 'seqsvr_mark_' || feed;
  IF FOUND THEN RAISE 'table % is a partition of the protected table %: name that one instead', target, parent; END IF;
  FOR found_trigger IN
    SELECT tgname, tgrelid::regclass FROM pg_trigger
    WHERE tgrelid = ANY (family) AND tgname IN ('seqsvr_mark_' || feed, 'seqsvr_move_' || feed) AND tgparentid = 0
    ORDER BY tgrelid <> target -- Writers lock the parent first too.
  LOOP
    EXECUTE format('DROP TRIGGER %I ON %s', found_trigger.tgname, found_trigger.tgrelid);
  END LOOP;
  DELETE FROM seqsvr_mark.tables WHERE tables.feed = _clear.feed AND to_regclass(table_name) = ANY (family);
END $$;

-- Forgets the feed's tables that were renamed or dropped. Drops their unused functions, and raises of a former type.
CREATE OR REPLACE PROCEDURE seqsvr_mark._drop_leftovers(feed text, counter_type regtype) LANGUAGE plpgsql AS $$
DECLARE
  leftover regprocedure;
BEGIN
  DELETE FROM seqsvr_mark.tables WHERE tables.feed = _drop_leftovers.feed AND to_regclass(table_name) IS NULL;
  FOR leftover IN
    SELECT oid FROM pg_proc WHERE pronamespace = 'seqsvr_mark'::regnamespace AND CASE
      WHEN proname IN ('raise_' || feed, '_raise_' || feed) THEN proargtypes[0] <> counter_type
      ELSE proname ~ format('^_check_%s_[0-9a-f]{12}$', feed)
        AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgfoid = pg_proc.oid)
        AND 'seqsvr_mark.' || proname NOT IN (
          SELECT seqsvr_mark._check_name(tables.feed, table_name) FROM seqsvr_mark.tables)
    END
  LOOP
    EXECUTE format('DROP ROUTINE %s', leftover);
  END LOOP;
END $$;

-- Warns of changes that get no number, or that commit without this server's locks.
CREATE OR REPLACE PROCEDURE seqsvr_mark._warn(target regclass, ignored text[]) LANGUAGE plpgsql AS $$
DECLARE
  foreign_key text;
BEGIN
  IF EXISTS (SELECT FROM pg_subscription_rel WHERE target IN (srrelid, pg_partition_root(srrelid)))
      OR EXISTS (SELECT FROM pg_extension WHERE extname IN ('bdr', 'pgactive', 'spock')) THEN
    RAISE WARNING 'the mark does not cover several primaries: send all writes, raises and reads to one server';
  END IF;
  FOR foreign_key IN
    SELECT DISTINCT conname FROM pg_constraint JOIN pg_attribute ON attrelid = conrelid AND attnum = ANY (conkey)
    WHERE conrelid = target AND contype = 'f'
      AND (confdeltype = 'c' OR (concat(confdeltype, confupdtype) ~ '[cnd]' AND quote_ident(attname) <> ALL (ignored)))
  LOOP
    RAISE WARNING 'foreign key % changes rows without a new number: use RESTRICT and write', foreign_key;
  END LOOP;
END $$;

-- Removes a table from a feed, and with the last table the feed. Name a table that no longer exists with its schema.
CREATE OR REPLACE PROCEDURE seqsvr_mark.unprotect(feed text, target text)
LANGUAGE plpgsql SET client_min_messages = warning AS $$
DECLARE
  removed text;
  leftover regprocedure;
BEGIN
  DELETE FROM seqsvr_mark.tables
    WHERE tables.feed = unprotect.feed AND (table_name = target OR to_regclass(table_name) = to_regclass(target))
    RETURNING table_name INTO removed;
  IF FOUND THEN
    EXECUTE format('DROP FUNCTION IF EXISTS %s CASCADE', seqsvr_mark._check_name(feed, removed));
  ELSIF to_regclass(target) IS NULL THEN
    RAISE WARNING 'feed % has no table %; protect forgets tables that no longer exist', feed, target;
    RETURN;
  ELSIF NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = to_regclass(target) AND tgname = 'seqsvr_mark_' || feed) THEN
    RAISE 'feed % has no table %', feed, target;
  END IF;
  -- After a rename, the table's trigger calls the function for its former name.
  IF to_regclass(target) IS NOT NULL THEN CALL seqsvr_mark._clear(feed, to_regclass(target)); END IF;
  IF NOT EXISTS (SELECT FROM seqsvr_mark.tables WHERE tables.feed = unprotect.feed) THEN
    FOR leftover IN
      SELECT oid FROM pg_proc
      WHERE pronamespace = 'seqsvr_mark'::regnamespace AND proname ~ format('^_check_%s_[0-9a-f]{12}$', feed)
    LOOP
      EXECUTE format('DROP FUNCTION %s CASCADE', leftover);
    END LOOP;
    CALL seqsvr_mark._run(jsonb_build_object('feed', feed), $template$
      DROP ROUTINE seqsvr_mark.raise_{feed}, seqsvr_mark._raise_{feed};
      -- A feed that release 0.7.0 protected lacks these.
      DROP ROUTINE IF EXISTS seqsvr_mark.try_raise_{feed}, seqsvr_mark._try_raise_{feed};
      DROP TABLE seqsvr_mark.marks_{feed};
    $template$);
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
          RAISE check_violation USING MESSAGE =
            'a row cannot change its counter: leave a tombstone and insert a row (seqsvr_mark.marks_{feed})';
        END IF;
        IF TG_WHEN = 'BEFORE' THEN RETURN NEW; END IF;
        -- UPDATE OF would miss columns that are added later, or that another trigger changes.
        {undo_ignored}
        IF NEW *= OLD THEN RETURN NULL; END IF;
      END IF;
      IF wanted IS NULL OR coalesce(NEW.{seq}, 0) < 1 THEN
        RAISE check_violation USING MESSAGE =
          'a row needs a counter and a number of at least 1: store it with write (seqsvr_mark.marks_{feed})';
      END IF;
      -- Unlike a row lock, this lock needs no row, and queues behind a waiting reader.
      PERFORM pg_advisory_xact_lock_shared(hash_array_extended(ARRAY[wanted], hashtext('{feed}')));
      IF current_setting('transaction_isolation') <> 'read committed' THEN
        -- The snapshot may hide a raise. In that case this statement fails with 40001.
        INSERT INTO seqsvr_mark.marks_{feed} VALUES (wanted, 0) ON CONFLICT DO NOTHING;
      END IF;
      IF EXISTS (SELECT FROM seqsvr_mark.marks_{feed} WHERE counter = wanted AND mark >= NEW.{seq}) THEN
        RAISE serialization_failure USING
          MESSAGE = format('a reader has passed number %s: %s (seqsvr_mark.marks_{feed})', NEW.{seq},
            CASE WHEN NEW.{seq} = OLD.{seq}
              THEN 'retry a late edit, but give the rows of a backfill or a foreign key action new numbers'
              ELSE 'roll back, and write with a new number'
            END),
          HINT = 'If new numbers fail too, advance the counter: see "A mark above its counter" in mark.md.';
      END IF;
      RETURN NULL;
    END $body$;
    REVOKE ALL ON FUNCTION {check} FROM PUBLIC;

    CREATE TRIGGER seqsvr_mark_{feed} AFTER INSERT OR UPDATE ON {table} FOR EACH ROW EXECUTE FUNCTION {check}();
  $template$);
  -- An update that moves a row to another partition fires no AFTER UPDATE trigger.
  IF (SELECT relkind = 'p' FROM pg_class WHERE oid = (names->>'table')::regclass) THEN
    CALL seqsvr_mark._run(names,
      'CREATE TRIGGER seqsvr_move_{feed} BEFORE UPDATE ON {table} FOR EACH ROW EXECUTE FUNCTION {check}()');
  END IF;
END $$;

-- Runs a template of the readers' side, with the steps that both raises share.
-- Each raise has two parts, because a procedure that commits cannot run as its owner.
CREATE OR REPLACE PROCEDURE seqsvr_mark._run_for_readers(names jsonb, statements text) LANGUAGE plpgsql AS $$
BEGIN
  statements := replace(statements, '{begin_raise}', $template$
    COMMIT; -- This fails in a caller's transaction, which could undo the raise or read from an older snapshot.
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    SET LOCAL synchronous_commit = on;
    SET LOCAL lock_timeout = '250ms'; -- New writers of the counter queue for this long.
  $template$);
  statements := replace(statements, '{require_triggers}', $template$
    DECLARE
      unguarded text;
    BEGIN
      SELECT table_name INTO unguarded FROM seqsvr_mark.tables WHERE feed = '{feed}' AND NOT EXISTS (
        SELECT FROM pg_trigger
        WHERE tgrelid = to_regclass(table_name) AND tgname = 'seqsvr_mark_{feed}' AND tgenabled IN ('O', 'A')
      );
      IF unguarded IS NOT NULL THEN RAISE 'table % has lost its trigger: protect or unprotect it', unguarded; END IF;
    END;
  $template$);
  CALL seqsvr_mark._run(names, statements);
END $$;

-- Creates the raise of one counter, which fails if a writer stays open.
CREATE OR REPLACE PROCEDURE seqsvr_mark._create_raise(names jsonb) LANGUAGE plpgsql AS $$
BEGIN
  CALL seqsvr_mark._run_for_readers(names, $template$
    CREATE OR REPLACE PROCEDURE seqsvr_mark.raise_{feed}(counter {type}, up_to bigint) LANGUAGE plpgsql AS $body$
    BEGIN
      {begin_raise}
      PERFORM seqsvr_mark._raise_{feed}(counter, up_to);
      COMMIT;
    END $body$;

    CREATE OR REPLACE FUNCTION seqsvr_mark._raise_{feed}(given {type}, up_to bigint) RETURNS void SECURITY DEFINER
    LANGUAGE plpgsql SET search_path = {type_schema}, pg_temp AS $body$
    DECLARE
      wanted {type}{collate} := given;
    BEGIN
      IF wanted IS NULL OR up_to IS NULL THEN RAISE 'the counter and up_to must not be NULL'; END IF;
      {require_triggers}
      -- A physical replica returns here once it has caught up. Until then, the INSERT fails with 25006.
      IF EXISTS (SELECT FROM seqsvr_mark.marks_{feed} WHERE counter = wanted AND mark >= up_to) THEN RETURN; END IF;
      PERFORM pg_advisory_xact_lock(hash_array_extended(ARRAY[wanted], hashtext('{feed}')));
      INSERT INTO seqsvr_mark.marks_{feed} AS stored VALUES (wanted, up_to)
        ON CONFLICT (counter) DO UPDATE SET mark = GREATEST(stored.mark, up_to);
    END $body$;
  $template$);
END $$;

-- Creates the raise of a batch, which skips counters with an open writer. It takes 1 to 1,000 pairs of id and upTo,
-- as in [["ada","12"],[{"hex":"00ff"},"7"]], and returns the lower of upTo and the committed mark for each, as in 12,3.
-- A single entry can wait for writers, for 1 to 60,000 ms: [["ada","12",500]].
CREATE OR REPLACE PROCEDURE seqsvr_mark._create_try_raise(names jsonb) LANGUAGE plpgsql AS $$
BEGIN
  CALL seqsvr_mark._run_for_readers(names, $template$
    CREATE OR REPLACE PROCEDURE seqsvr_mark.try_raise_{feed}(INOUT marks text) LANGUAGE plpgsql AS $body$
    BEGIN
      {begin_raise}
      marks := seqsvr_mark._try_raise_{feed}(marks::jsonb);
      COMMIT;
    END $body$;

    -- A session plans each statement once, and uses the index even if there are no marks yet.
    CREATE OR REPLACE FUNCTION seqsvr_mark._try_raise_{feed}(batch jsonb) RETURNS text SECURITY DEFINER
    LANGUAGE plpgsql SET search_path = {type_schema}, pg_temp
    SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $body$
    DECLARE
      entry_count int := CASE jsonb_typeof(batch) WHEN 'array' THEN jsonb_array_length(batch) ELSE 0 END;
      wait_ms text := batch->0->2;
      ids {type}[]{collate};
      up_tos bigint[];
      due_ids {type}[]{collate};
      due_up_tos bigint[];
      invalid text;
      raised_count int;
    BEGIN
      IF entry_count NOT BETWEEN 1 AND 1000 THEN
        RAISE 'a batch must be an array of 1 to 1000 entries, got %', left(batch::text, 60);
      ELSIF (CASE WHEN wait_ms !~ '^[1-9][0-9]{0,4}$' THEN TRUE ELSE wait_ms::int > 60000 END) THEN
        RAISE 'a wait must be 1 to 60000 ms, got %', wait_ms;
      END IF;
      SELECT array_agg(id::{type}), array_agg(up_to::bigint), min(entry::text) FILTER (WHERE id || up_to IS NULL)
        INTO ids, up_tos, invalid
        FROM (
          SELECT entry,
            CASE
              WHEN jsonb_typeof(entry->0) = 'string' THEN entry->>0
              WHEN '{type}' = 'bytea' AND jsonb_typeof(entry->0->'hex') = 'string' THEN E'\\x' || (entry->0->>'hex')
            END AS id,
            CASE
              WHEN entry->(CASE entry_count WHEN 1 THEN 3 ELSE 2 END) IS NOT NULL THEN NULL
              WHEN jsonb_typeof(entry->1) = 'string' AND entry->>1 ~ '^[0-9]+$' THEN entry->>1
            END AS up_to
          FROM jsonb_array_elements(batch) AS entry
          OFFSET 0 -- This keeps the planner from repeating the expressions for each use.
        ) AS parsed;
      IF invalid IS NOT NULL THEN
        RAISE 'an entry must be an id of the column, a decimal string and, if alone, a wait, got %', invalid;
      END IF;
      {require_triggers}
      -- The unprotect of release 0.7.0 leaves this function behind. With another type, it would take the wrong locks.
      PERFORM FROM pg_attribute WHERE attrelid = 'seqsvr_mark.marks_{feed}'::regclass AND attnum = 1
        AND atttypid = '{type}'::regtype AND attcollation = {collation}::regcollation;
      IF NOT FOUND THEN RAISE 'feed {feed} has changed its type: run the newest file, and protect it again'; END IF;

      SELECT array_agg(id), array_agg(up_to) INTO due_ids, due_up_tos
        FROM (SELECT id, max(up_to) AS up_to FROM unnest(ids, up_tos) AS given (id, up_to) GROUP BY id) AS highest
        WHERE up_to > coalesce((SELECT mark FROM seqsvr_mark.marks_{feed} WHERE counter = id), 0);
      -- A physical replica returns here once it has caught up. Until then, the INSERT fails with 25006.
      IF due_ids IS NULL THEN RETURN array_to_string(up_tos, ','); END IF;
      BEGIN
        IF wait_ms IS NOT NULL THEN
          PERFORM set_config('lock_timeout', wait_ms, TRUE);
          PERFORM pg_advisory_xact_lock(hash_array_extended(due_ids, hashtext('{feed}')));
        END IF;
        INSERT INTO seqsvr_mark.marks_{feed} AS stored
          SELECT id, up_to FROM unnest(due_ids, due_up_tos) AS due (id, up_to)
          WHERE pg_try_advisory_xact_lock(hash_array_extended(ARRAY[id], hashtext('{feed}')))
          ON CONFLICT (counter) DO UPDATE SET mark = excluded.mark WHERE stored.mark < excluded.mark;
        GET DIAGNOSTICS raised_count = ROW_COUNT;
      EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
        raised_count := 0; -- The block has been rolled back, so all of its counters count as busy.
      END;
      IF raised_count = cardinality(due_ids) THEN RETURN array_to_string(up_tos, ','); END IF;
      RETURN array_to_string(ARRAY(
        SELECT LEAST(up_to, coalesce((SELECT mark FROM seqsvr_mark.marks_{feed} WHERE counter = id), 0))
        FROM unnest(ids, up_tos) WITH ORDINALITY AS given (id, up_to, place) ORDER BY place
      ), ',');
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
