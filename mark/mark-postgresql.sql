-- The mark as a trigger for PostgreSQL. Run this file unchanged, and then call seqsvr_mark.protect. See docs/mark.md.
-- No cursor is above its counter's mark, and every change commits above it. Running the file again keeps all marks.

CREATE SCHEMA IF NOT EXISTS seqsvr_mark;

CREATE TABLE IF NOT EXISTS seqsvr_mark.tables (feed text, table_name text, PRIMARY KEY (feed, table_name));

-- ADD IF NOT EXISTS would lock the readers out at every run.
DO $$ BEGIN
  PERFORM FROM pg_attribute WHERE attrelid = 'seqsvr_mark.tables'::regclass AND attname = 'counter_column';
  IF NOT FOUND THEN ALTER TABLE seqsvr_mark.tables ADD counter_column text; END IF;
END $$;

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
  names jsonb := seqsvr_mark._names(feed, target, counter_column) || jsonb_build_object(
    'table', target::text,
    'counter', counter.name,
    'seq', seq.name,
    'check', seqsvr_mark._check_name(feed, target::text),
    'undo_ignored', array_to_string(ARRAY(SELECT format('NEW.%1$s := OLD.%1$s;', unnest(ignored))), ' '),
    'columns', quote_literal(concat(counter.name, ', ', seq.name)),
    'ignored', quote_literal(ARRAY(SELECT (parse_ident(unnest(ignored)))[1])),
    'select_fields', quote_literal(format('SELECT ($1).%1$s, ($1).%2$s, ($2).%1$s, ($2).%2$s', counter.name, seq.name))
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
  IF EXISTS (SELECT FROM pg_attribute WHERE attrelid = target AND attgenerated = 'v'
      AND attname IN ((parse_ident(counter.name))[1], (parse_ident(seq.name))[1])) THEN
    RAISE 'the counter column and the number column must not be virtual: declare them STORED';
  END IF;
  PERFORM seqsvr_mark._require_covered(feed, target);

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
  -- The state is NULL while the counter lives here. Writers lock their table before the marks too.
  PERFORM FROM pg_attribute WHERE attrelid = ('seqsvr_mark.marks_' || feed)::regclass AND attname = 'state';
  IF NOT FOUND THEN
    CALL seqsvr_mark._run(names, 'ALTER TABLE seqsvr_mark.marks_{feed} ADD state text, ADD move_id text');
  END IF;
  CALL seqsvr_mark._create_purges(names);
  CALL seqsvr_mark._create_trigger(names);
  CALL seqsvr_mark._create_serves(names);
  CALL seqsvr_mark._create_read_marks(names);
  CALL seqsvr_mark._create_raise(names);
  CALL seqsvr_mark._create_try_raise(names);
  INSERT INTO seqsvr_mark.tables VALUES (feed, target::text, counter.name) ON CONFLICT DO NOTHING;
  CALL seqsvr_mark._drop_leftovers(feed, counter.type);
END $$;

-- Creates the table whose highest number for each counter is the highest that was purged. It is apart from the marks,
-- so a long purge blocks no raise. A higher number gets a new row, because many updates of one row would be slow.
CREATE OR REPLACE PROCEDURE seqsvr_mark._create_purges(names jsonb) LANGUAGE plpgsql AS $$
DECLARE
  feed text := names->>'feed';
  purges text := 'seqsvr_mark.purges_' || feed;
BEGIN
  CALL seqsvr_mark._run(names, 'CREATE TABLE IF NOT EXISTS seqsvr_mark.purges_{feed}
    (counter {type}{collate}, seq bigint, PRIMARY KEY (counter, seq))');
  IF seqsvr_mark._names(feed, purges::regclass, 'counter') <> seqsvr_mark._feed_names(feed) THEN
    CALL seqsvr_mark._run(names,
      'ALTER TABLE seqsvr_mark.purges_{feed} ALTER counter TYPE {type}{collate} USING counter::text::{type}');
  END IF;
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
    WHERE tgrelid = ANY (family) AND tgparentid = 0
      AND tgname IN ('seqsvr_mark_' || feed, 'seqsvr_move_' || feed, 'seqsvr_keep_' || feed)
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
      WHEN proname IN ('raise_' || feed, '_raise_' || feed, 'serves_' || feed) THEN proargtypes[0] <> counter_type
      ELSE proname ~ format('^_check_%s_[0-9a-f]{12}$', feed)
        AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgfoid = pg_proc.oid)
        AND 'seqsvr_mark.' || proname NOT IN (
          SELECT seqsvr_mark._check_name(tables.feed, table_name) FROM seqsvr_mark.tables)
    END
  LOOP
    EXECUTE format('DROP ROUTINE %s', leftover);
  END LOOP;
END $$;

-- Fails if rows can enter a table without its trigger, or commit without this server's locks.
CREATE OR REPLACE FUNCTION seqsvr_mark._require_covered(feed text, target regclass) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  child regclass;
BEGIN
  IF EXISTS (SELECT FROM pg_subscription_rel JOIN pg_subscription ON pg_subscription.oid = srsubid
        WHERE subenabled AND target IN (srrelid, pg_partition_root(srrelid)))
      OR EXISTS (SELECT FROM pg_foreign_table WHERE target IN (ftrelid, pg_partition_root(ftrelid)))
      OR EXISTS (SELECT FROM pg_extension WHERE extname IN ('bdr', 'pgactive', 'spock')) THEN
    RAISE 'the mark does not cover several primaries, but another server can write the rows of %', target;
  END IF;
  -- A partition gets its parent's triggers, but a table that inherits does not.
  IF (SELECT relkind = 'r' AND relhassubclass FROM pg_class WHERE oid = target) THEN
    SELECT inhrelid INTO child FROM pg_inherits WHERE inhparent = target AND inhrelid NOT IN (
      SELECT to_regclass(table_name) FROM seqsvr_mark.tables
      WHERE tables.feed = _require_covered.feed AND to_regclass(table_name) IS NOT NULL);
    IF FOUND THEN RAISE 'table % inherits from %, and has no mark: protect it in feed %', child, target, feed; END IF;
  END IF;
END $$;

-- Fails unless the mark still covers every table of a feed.
CREATE OR REPLACE FUNCTION seqsvr_mark._require_triggers(feed text) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
  listed text;
BEGIN
  FOR listed IN SELECT table_name FROM seqsvr_mark.tables WHERE tables.feed = _require_triggers.feed LOOP
    PERFORM FROM pg_trigger
      WHERE tgrelid = to_regclass(listed) AND tgname = ('seqsvr_mark_' || feed)::name AND tgenabled IN ('O', 'A');
    IF NOT FOUND THEN RAISE 'table % has lost its trigger: protect or unprotect it', listed; END IF;
    PERFORM seqsvr_mark._require_covered(feed, to_regclass(listed));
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
      -- A feed that an older release protected lacks some of these.
      DROP ROUTINE IF EXISTS seqsvr_mark.try_raise_{feed}, seqsvr_mark._try_raise_{feed}, seqsvr_mark.serves_{feed},
        seqsvr_mark.read_marks_{feed};
      DROP TABLE IF EXISTS seqsvr_mark.marks_{feed}, seqsvr_mark.purges_{feed};
    $template$);
  END IF;
END $$;

-- Deletes those rows of a counter that meet a condition, which is SQL.
-- A device whose cursor is below one of them starts again. The others keep what they have.
CREATE OR REPLACE PROCEDURE seqsvr_mark.purge(feed text, target regclass, id text, condition text)
LANGUAGE plpgsql AS $$
DECLARE
  allowed text := current_setting('seqsvr_mark.allow', TRUE);
  names jsonb := seqsvr_mark._feed_names(feed);
  counter text;
BEGIN
  SELECT counter_column INTO counter FROM seqsvr_mark.tables
    WHERE tables.feed = purge.feed AND to_regclass(table_name) = target;
  IF counter IS NULL THEN RAISE 'feed % has no table %: protect it with this file', feed, target; END IF;
  IF id IS NULL OR condition IS NULL THEN RAISE 'the id and the condition must not be NULL'; END IF;
  IF row_security_active(target) THEN
    RAISE insufficient_privilege USING
      MESSAGE = format('row-level security can hide rows of %s: call purge as a role with BYPASSRLS', target),
      HINT = 'Or delete the rows that the policy shows, after SET LOCAL seqsvr_mark.allow = ''purge''.';
  END IF;
  -- A foreign key's action runs one trigger deeper, so it stays rejected.
  PERFORM set_config('seqsvr_mark.allow', 'purge at ' || pg_trigger_depth() + 1, TRUE);
  EXECUTE format('DELETE FROM %s WHERE %s %s AND (%s)', target, counter, names->>'is_id', condition) USING id;
  PERFORM set_config('seqsvr_mark.allow', coalesce(allowed, ''), TRUE);
END $$;

-- Lists the open and prepared transactions that hold a counter's mark in this database, oldest first.
CREATE OR REPLACE FUNCTION seqsvr_mark.holders(id text) RETURNS TABLE (
  feed text, pid int, prepared_as text, open_for interval, state text, application_name text, client_addr inet,
  query text, to_end text
) LANGUAGE plpgsql AS $$
#variable_conflict use_column
BEGIN
  RETURN QUERY WITH locks AS MATERIALIZED (SELECT * FROM pg_locks WHERE granted),
    feeds AS MATERIALIZED (
      SELECT substr(relname, 7) AS name, seqsvr_mark._lock_key(substr(relname, 7), id) AS lock_key FROM pg_class
      WHERE relnamespace = 'seqsvr_mark'::regnamespace AND relkind = 'r' AND starts_with(relname, 'marks_'))
  SELECT feeds.name, held.pid, gid, clock_timestamp() - coalesce(xact_start, prepared) AS open_for,
    CASE WHEN gid IS NULL THEN state ELSE 'prepared' END, application_name, client_addr, query,
    coalesce('ROLLBACK PREPARED ' || quote_literal(gid), format('SELECT pg_terminate_backend(%s)', held.pid))
  FROM feeds
    JOIN locks AS held ON (classid::bigint << 32 | objid::bigint) = lock_key AND objsubid = 1
    LEFT JOIN pg_stat_activity AS activity ON activity.pid = held.pid
    LEFT JOIN (locks AS own JOIN pg_prepared_xacts ON own.transactionid = transaction)
      ON held.pid IS NULL AND own.pid IS NULL AND own.virtualtransaction = held.virtualtransaction
  WHERE held.locktype = 'advisory' AND held.mode = 'ShareLock'
    AND held.database = (SELECT oid FROM pg_database WHERE datname = current_database())
  ORDER BY open_for DESC NULLS LAST;
END $$;

-- Takes one step of a counter's move between databases, and returns the next one's ticket. See existing-schema.md.
--
--   step     runs in                        state afterwards   returns
--   expect   the new database               expected           expected MOVE, or arrived MOVE if only forget is left
--   leave    the old one                    leaving            left MOVE PURGED MARK ROWS
--   receive  the transaction of the copy    copying XID        the same ticket
--   arrive   the same transaction           NULL               arrived MOVE
--   confirm  the old one                    unchanged          the same ticket, once the new one may become the home
--   forget   the old one                    left               the same ticket
--   cancel   the new one, then the old one  left, and NULL     cancelled MOVE
--
-- Each ticket proves the step before it, so a counter never lives in two databases, and its only copy is never deleted.
CREATE OR REPLACE PROCEDURE seqsvr_mark.move(feed text, id text, step text, INOUT ticket text) LANGUAGE plpgsql AS $$
BEGIN
  IF step NOT IN ('receive', 'arrive') THEN
    COMMIT; -- This fails in a caller's transaction, which could undo a step after its ticket has been used.
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  END IF;
  SET LOCAL synchronous_commit = on;
  ticket := seqsvr_mark._move(feed, id, step, coalesce(ticket, ''));
END $$;

-- New writers of the counter queue for as long as the lock timeout. Rows that a policy hides would be left behind.
CREATE OR REPLACE FUNCTION seqsvr_mark._move(feed text, id text, step text, ticket text) RETURNS text
LANGUAGE plpgsql SET lock_timeout = '5s' SET row_security = off AS $$
DECLARE
  names jsonb := seqsvr_mark._feed_names(feed);
  given text[] := string_to_array(ticket, ' ');
  copying text := 'copying ' || pg_current_xact_id();
  form text := CASE step
    WHEN 'expect' THEN '' WHEN 'leave' THEN 'expected MOVE' WHEN 'receive' THEN 'left MOVE N N N'
    WHEN 'arrive' THEN 'left MOVE N N N' WHEN 'confirm' THEN 'arrived MOVE' WHEN 'forget' THEN 'arrived MOVE'
    WHEN 'cancel' THEN '|cancelled MOVE'
  END;
  mark bigint;
  purged bigint;
  state text;
  move_id text;
  is_awaited bool;
  row_count bigint;
BEGIN
  IF form IS NULL THEN
    RAISE 'a step is expect, leave, receive, arrive, confirm, forget or cancel, got %', quote_nullable(step);
  ELSIF ticket !~ format('^(%s)$', replace(replace(form, 'MOVE', '[0-9a-f-]{36}'), 'N', '[0-9]+')) THEN
    RAISE 'step % needs the ticket of the step before it, got %', step, quote_literal(ticket);
  ELSIF EXISTS (SELECT FROM seqsvr_mark.tables WHERE tables.feed = _move.feed AND counter_column IS NULL)
      OR to_regclass('seqsvr_mark.purges_' || feed) IS NULL THEN
    RAISE 'feed % has an older trigger: repeat protect for each of its tables', feed;
  END IF;
  PERFORM seqsvr_mark._require_triggers(feed);
  IF step IN ('expect', 'leave') THEN PERFORM pg_advisory_xact_lock(seqsvr_mark._lock_key(feed, id)); END IF;
  EXECUTE seqsvr_mark._fill(names, 'INSERT INTO seqsvr_mark.marks_{feed} AS stored VALUES ($1::{type}, 0)
    ON CONFLICT (counter) DO UPDATE SET mark = stored.mark RETURNING mark, state, move_id')
    INTO mark, state, move_id USING id;
  is_awaited := state = 'expected' OR starts_with(state, 'copying');

  IF step = 'expect' AND state IS NULL AND move_id IS NOT NULL THEN
    ticket := 'arrived ' || move_id;
  ELSIF step = 'expect' AND is_awaited THEN
    ticket := 'expected ' || move_id;
  ELSIF step = 'expect' AND (state IS NULL OR state = 'left') THEN
    IF seqsvr_mark._count_rows(feed, id) > 0 THEN RAISE 'counter % already has rows here', quote_literal(id); END IF;
    SELECT 'expected', gen_random_uuid() INTO state, move_id;
    ticket := 'expected ' || move_id;
  ELSIF step = 'leave' AND (state IS NULL OR (state = 'leaving' AND move_id = given[2])) THEN
    CALL seqsvr_mark._require_no_cascade(feed);
    SELECT 'leaving', given[2] INTO state, move_id;
    EXECUTE seqsvr_mark._fill(names,
      'SELECT coalesce(max(seq), 0) FROM seqsvr_mark.purges_{feed} WHERE counter {is_id}') INTO purged USING id;
    ticket := concat_ws(' ', 'left', move_id, purged, mark, seqsvr_mark._count_rows(feed, id));
  ELSIF step = 'receive' AND is_awaited AND move_id = given[2] THEN
    CALL seqsvr_mark._delete_rows(feed, id); -- An earlier copy may have committed without arriving.
    state := copying;
  ELSIF step = 'arrive' AND state = copying AND move_id = given[2] THEN
    row_count := seqsvr_mark._count_rows(feed, id);
    IF row_count <> given[5]::bigint THEN
      RAISE 'the copy of counter % must have % rows, got %', quote_literal(id), given[5], row_count;
    END IF;
    EXECUTE seqsvr_mark._fill(names,
      'INSERT INTO seqsvr_mark.purges_{feed} SELECT $1::{type}, $2 WHERE $2 > 0 ON CONFLICT DO NOTHING')
      USING id, given[3]::bigint;
    -- The old mark keeps out a late writer whose number a cursor has passed in the old database.
    SELECT NULL, GREATEST(mark, given[4]::bigint), 'arrived ' || move_id INTO state, mark, ticket;
  ELSIF step = 'confirm' AND state IN ('leaving', 'left') AND move_id = given[2] THEN
    NULL; -- A new database that was restored from a backup has the ticket of an earlier move.
  ELSIF step = 'forget' AND state IN ('leaving', 'left') AND move_id = given[2] THEN
    CALL seqsvr_mark._delete_rows(feed, id);
    state := 'left';
  ELSIF step = 'cancel' AND ticket = '' AND (is_awaited OR state = 'left') THEN
    CALL seqsvr_mark._delete_rows(feed, id);
    SELECT 'left', 'cancelled ' || move_id INTO state, ticket;
  ELSIF step = 'cancel' AND ticket <> '' AND (state IS NULL OR (state = 'leaving' AND move_id = given[2])) THEN
    IF state = 'leaving' THEN SELECT NULL, NULL INTO state, move_id; END IF;
  ELSE
    RAISE 'step % does not fit counter %, whose state is % (move %): finish or cancel that move',
      step, quote_literal(id), coalesce(state, 'here'), coalesce(move_id, 'none');
  END IF;
  EXECUTE seqsvr_mark._fill(names,
    'UPDATE seqsvr_mark.marks_{feed} SET mark = $2, state = $3, move_id = $4 WHERE counter {is_id}')
    USING id, mark, state, move_id;
  RETURN ticket;
END $$;

-- Fails if deleting a feed's rows would change those of another table, which a move does not count.
CREATE OR REPLACE PROCEDURE seqsvr_mark._require_no_cascade(feed text) LANGUAGE plpgsql AS $$
DECLARE
  members oid[] := ARRAY(SELECT to_regclass(table_name) FROM seqsvr_mark.tables WHERE tables.feed = $1);
  child regclass;
BEGIN
  SELECT conrelid INTO child FROM pg_constraint WHERE confdeltype IN ('c', 'n', 'd')
    AND members && ARRAY[confrelid, pg_partition_root(confrelid)]
    AND NOT members && ARRAY[conrelid, pg_partition_root(conrelid)];
  IF FOUND THEN RAISE 'a move would change the rows of %: add it to feed %, or use RESTRICT', child, feed; END IF;
END $$;

-- Returns, for each table of a feed, the clause that selects the rows of the counter $1.
CREATE OR REPLACE FUNCTION seqsvr_mark._row_clauses(feed text) RETURNS SETOF text LANGUAGE plpgsql AS $$
BEGIN
  RETURN QUERY SELECT format('FROM %s %s WHERE %s %s',
    CASE relkind WHEN 'r' THEN 'ONLY' END, table_name, counter_column, seqsvr_mark._feed_names($1)->>'is_id')
  FROM seqsvr_mark.tables JOIN pg_class ON oid = to_regclass(table_name) WHERE tables.feed = $1;
END $$;

CREATE OR REPLACE FUNCTION seqsvr_mark._count_rows(feed text, id text, OUT total bigint) LANGUAGE plpgsql AS $$
BEGIN
  EXECUTE (SELECT 'SELECT ' || string_agg(format('(SELECT count(*) %s)', clause), ' + ')
    FROM seqsvr_mark._row_clauses(feed) AS clause) INTO total USING id;
END $$;

-- One statement deletes from all tables, so that the foreign keys between them need no order. It is no purge.
CREATE OR REPLACE PROCEDURE seqsvr_mark._delete_rows(feed text, id text) LANGUAGE plpgsql AS $$
DECLARE
  allowed text := current_setting('seqsvr_mark.allow', TRUE);
BEGIN
  PERFORM set_config('seqsvr_mark.allow', 'relocate', TRUE);
  EXECUTE (SELECT format('WITH %s SELECT', string_agg(format('step_%s AS (DELETE %s)', place, clause), ', '))
    FROM seqsvr_mark._row_clauses(feed) WITH ORDINALITY AS listed (clause, place)) USING id;
  PERFORM set_config('seqsvr_mark.allow', coalesce(allowed, ''), TRUE);
END $$;

-- Returns the key of a counter's advisory lock, or NULL if the feed's type has no such id.
CREATE OR REPLACE FUNCTION seqsvr_mark._lock_key(feed text, id text, OUT lock_key bigint) LANGUAGE plpgsql STRICT AS $$
BEGIN
  EXECUTE seqsvr_mark._fill(seqsvr_mark._feed_names(feed),
    'SELECT hash_array_extended(ARRAY[$1::{type}{collate}], hashtext($2))') INTO lock_key USING id, feed;
EXCEPTION WHEN data_exception THEN
  lock_key := NULL;
END $$;

-- Creates the writers' side.
CREATE OR REPLACE PROCEDURE seqsvr_mark._create_trigger(names jsonb) LANGUAGE plpgsql AS $$
DECLARE
  target regclass := names->>'table';
  member regclass;
BEGIN
  CALL seqsvr_mark._run(names, $template$
    -- The function runs as its owner, so writers need no grant, and row-level security cannot hide a mark.
    CREATE OR REPLACE FUNCTION {check}() RETURNS trigger SECURITY DEFINER
    LANGUAGE plpgsql SET search_path = {type_schema}, pg_temp SET enable_seqscan = off SET jit = off AS $body$
    DECLARE
      allowed text := current_setting('seqsvr_mark.allow', TRUE);
      wanted {type}{collate};
      old_counter {type}{collate};
      new_seq numeric;
      old_seq numeric;
      is_same bool := FALSE;
      passed bigint;
      purged bigint;
      move_state text;
    BEGIN
      IF TG_OP <> 'UPDATE' AND allowed = 'relocate' THEN
        RETURN OLD;
      ELSIF TG_OP IN ('DELETE', 'TRUNCATE') THEN
        -- An update that moves a row to another partition deletes it right after its BEFORE UPDATE trigger.
        IF TG_OP = 'DELETE' THEN
          IF current_setting('seqsvr_mark.updating', TRUE) = concat(TG_RELID, OLD.ctid) THEN RETURN OLD; END IF;
        ELSIF seqsvr_mark._is_empty(TG_RELID) THEN
          RETURN NULL;
        END IF;
        IF (allowed IN ('purge', 'purge at ' || pg_trigger_depth())) IS NOT TRUE THEN
          RAISE check_violation USING MESSAGE =
            'devices would keep a deleted row: leave a tombstone, or call purge (seqsvr_mark.marks_{feed})';
        ELSIF TG_OP = 'TRUNCATE' THEN
          EXECUTE format('INSERT INTO seqsvr_mark.purges_{feed}
            SELECT id, max(seq) FROM (SELECT %s FROM %s) AS own (id, seq)
            WHERE id IS NOT NULL AND seq > 0 GROUP BY id ON CONFLICT DO NOTHING', {columns}, TG_RELID::regclass);
          RETURN NULL;
        END IF;
      END IF;

      BEGIN
        wanted := NEW.{counter};
        new_seq := NEW.{seq};
        IF TG_OP <> 'INSERT' THEN
          old_counter := OLD.{counter};
          old_seq := OLD.{seq};
        END IF;
        IF TG_OP = 'UPDATE' AND TG_WHEN = 'AFTER' THEN
          -- UPDATE OF would miss columns that are added later, or that another trigger changes.
          {undo_ignored}
          is_same := NEW *= OLD;
        END IF;
      EXCEPTION WHEN datatype_mismatch THEN
        -- A session keeps its plans for the lines above after a column has got another type.
        EXECUTE {select_fields} INTO wanted, new_seq, old_counter, old_seq USING NEW, OLD;
        is_same := TG_OP = 'UPDATE'
          AND (to_jsonb(NEW) - {ignored}::text[])::text = (to_jsonb(OLD) - {ignored}::text[])::text;
      END;
      IF TG_OP = 'DELETE' THEN
        -- With max(), a table that looks empty would be read whole for each row, with all that this purge has deleted.
        SELECT seq INTO purged FROM seqsvr_mark.purges_{feed} WHERE counter = old_counter ORDER BY seq DESC LIMIT 1;
        IF old_counter IS NOT NULL AND old_seq > coalesce(purged, 0) THEN
          INSERT INTO seqsvr_mark.purges_{feed} VALUES (old_counter, old_seq) ON CONFLICT DO NOTHING;
          DELETE FROM seqsvr_mark.purges_{feed} WHERE counter = old_counter AND seq = purged;
        END IF;
        RETURN OLD;
      ELSIF wanted <> old_counter THEN
        RAISE check_violation USING MESSAGE =
          'a row cannot change its counter: leave a tombstone and insert a row (seqsvr_mark.marks_{feed})';
      ELSIF TG_OP = 'UPDATE' AND TG_WHEN = 'BEFORE' THEN
        PERFORM set_config('seqsvr_mark.updating', concat(TG_RELID, OLD.ctid), TRUE);
        RETURN NEW;
      END IF;

      IF NOT is_same AND wanted IS NOT NULL THEN
        -- Unlike a row lock, this lock needs no row, and queues behind a waiting reader.
        PERFORM pg_advisory_xact_lock_shared(hash_array_extended(ARRAY[wanted], hashtext('{feed}')));
        IF current_setting('transaction_isolation') <> 'read committed' THEN
          -- The snapshot may hide a raise. In that case this statement fails with 40001.
          INSERT INTO seqsvr_mark.marks_{feed} VALUES (wanted, 0) ON CONFLICT DO NOTHING;
        END IF;
      END IF;
      SELECT mark, state INTO passed, move_state FROM seqsvr_mark.marks_{feed} WHERE counter = wanted;
      IF move_state IS NOT NULL THEN
        IF move_state = 'copying ' || pg_current_xact_id() THEN RETURN NULL; END IF;
        PERFORM seqsvr_mark._reject_moved('{feed}', wanted::text, move_state);
      ELSIF is_same THEN
        RETURN NULL;
      ELSIF wanted IS NULL OR coalesce(new_seq, 0) < 1 THEN
        RAISE check_violation USING MESSAGE =
          'a row needs a counter and a number of at least 1: store it with write (seqsvr_mark.marks_{feed})';
      ELSIF passed >= new_seq THEN
        RAISE serialization_failure USING
          MESSAGE = format('a reader has passed number %s: %s (seqsvr_mark.marks_{feed})', new_seq,
            CASE WHEN new_seq = old_seq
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
  CALL seqsvr_mark._run(names, format(
    'CREATE TRIGGER seqsvr_move_{feed} BEFORE DELETE %s ON {table} FOR EACH ROW EXECUTE FUNCTION {check}()',
    CASE WHEN pg_partition_root(target) IS NOT NULL THEN 'OR UPDATE' END));
  -- A partition does not get its parent's statement triggers.
  FOR member IN SELECT target UNION SELECT relid FROM pg_partition_tree(target) LOOP
    CALL seqsvr_mark._run(names || jsonb_build_object('table', member::text),
      'CREATE TRIGGER seqsvr_keep_{feed} BEFORE TRUNCATE ON {table} EXECUTE FUNCTION {check}()');
  END LOOP;
END $$;

-- Whether a locked table certainly has no row. If an old snapshot or a policy could hide one, only its size counts.
CREATE OR REPLACE FUNCTION seqsvr_mark._is_empty(target regclass, OUT is_empty bool) LANGUAGE plpgsql AS $$
BEGIN
  IF current_setting('transaction_isolation') = 'read committed' AND NOT row_security_active(target) THEN
    EXECUTE format('SELECT NOT EXISTS (SELECT FROM %s)', target) INTO is_empty;
  ELSE
    SELECT max(pg_relation_size(member)) = 0 INTO is_empty
      FROM (SELECT target UNION SELECT relid FROM pg_partition_tree(target)) AS family (member);
  END IF;
END $$;

CREATE OR REPLACE FUNCTION seqsvr_mark._reject_moved(feed text, id text, state text) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
  RAISE object_not_in_prerequisite_state USING
    MESSAGE = format('counter %s has moved or is moving: look its database up again (seqsvr_mark.marks_%s)',
      to_json(id), feed),
    DETAIL = format('Its state here is %s.', state);
END $$;

-- Creates the function that fails for a counter that has moved. It is STABLE, so it has the snapshot of its query.
CREATE OR REPLACE PROCEDURE seqsvr_mark._create_serves(names jsonb) LANGUAGE plpgsql AS $$
BEGIN
  CALL seqsvr_mark._run(names, $template$
    CREATE OR REPLACE FUNCTION seqsvr_mark.serves_{feed}(given {type}) RETURNS bool STABLE SECURITY DEFINER
    LANGUAGE plpgsql SET search_path = {type_schema}, pg_temp AS $body$
    DECLARE
      wanted {type}{collate} := given;
      move_state text := (SELECT state FROM seqsvr_mark.marks_{feed} WHERE counter = wanted);
    BEGIN
      IF move_state IS NOT NULL THEN PERFORM seqsvr_mark._reject_moved('{feed}', wanted::text, move_state); END IF;
      RETURN TRUE;
    END $body$;
  $template$);
END $$;

-- Creates the function that answers a batch of try_raise without raising, so that a replica can run it too.
-- An entry gets the lower of its upTo and its mark, or 0 if its counter has moved. An upTo of 0 instead asks for the
-- highest purged number. That is negated, so the lower of two databases' answers is always the safe one.
CREATE OR REPLACE PROCEDURE seqsvr_mark._create_read_marks(names jsonb) LANGUAGE plpgsql AS $$
BEGIN
  CALL seqsvr_mark._run(names, $template$
    CREATE OR REPLACE FUNCTION seqsvr_mark.read_marks_{feed}(batch text) RETURNS text STABLE SECURITY DEFINER
    LANGUAGE plpgsql SET search_path = {type_schema}, pg_temp
    SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $body$
    BEGIN
      RETURN array_to_string(ARRAY(
        SELECT CASE up_to
          WHEN 0 THEN -coalesce((SELECT max(seq) FROM seqsvr_mark.purges_{feed} WHERE counter = id), 0)
          ELSE LEAST(up_to,
            coalesce((SELECT mark FROM seqsvr_mark.marks_{feed} WHERE counter = id AND state IS NULL), 0))
        END
        FROM (
          SELECT coalesce(E'\\x' || (entry->0->>'hex'), entry->>0)::{type}{collate}, (entry->>1)::bigint, place
          FROM jsonb_array_elements(batch::jsonb) WITH ORDINALITY AS listed (entry, place)
          OFFSET 0 -- This keeps the planner from repeating the expressions for each use.
        ) AS given (id, up_to, place)
        ORDER BY place
      ), ',');
    END $body$;
  $template$);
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
      PERFORM seqsvr_mark._require_triggers('{feed}');
      PERFORM seqsvr_mark.serves_{feed}(wanted);
      -- A physical replica returns here once it has caught up. Until then, the INSERT fails with 25006.
      IF EXISTS (SELECT FROM seqsvr_mark.marks_{feed} WHERE counter = wanted AND mark >= up_to) THEN RETURN; END IF;
      PERFORM pg_advisory_xact_lock(hash_array_extended(ARRAY[wanted], hashtext('{feed}')));
      PERFORM seqsvr_mark.serves_{feed}(wanted); -- The counter may have left during the wait.
      INSERT INTO seqsvr_mark.marks_{feed} AS stored VALUES (wanted, up_to)
        ON CONFLICT (counter) DO UPDATE SET mark = GREATEST(stored.mark, up_to);
    END $body$;
  $template$);
END $$;

-- Creates the raise of a batch, which skips counters with an open writer. It takes 1 to 1,000 pairs of id and upTo,
-- as in [["ada","12"],[{"hex":"00ff"},"7"]], and returns the answer of read_marks, as in 12,3.
-- A single entry can wait for writers, for 1 to 60,000 ms: [["ada","12",500]].
-- A counter that has moved fails if it is alone. Otherwise it gets 0, so that the others go on.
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
              WHEN {type_literal} = 'bytea' AND jsonb_typeof(entry->0->'hex') = 'string'
                THEN E'\\x' || (entry->0->>'hex')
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
      PERFORM seqsvr_mark._require_triggers('{feed}');
      -- The unprotect of release 0.7.0 leaves this function behind. With another type, it would take the wrong locks.
      PERFORM FROM pg_attribute WHERE attrelid = 'seqsvr_mark.marks_{feed}'::regclass AND attnum = 1
        AND atttypid = {type_literal}::regtype AND attcollation = {collation}::regcollation;
      IF NOT FOUND THEN RAISE 'feed {feed} has changed its type: run the newest file, and protect it again'; END IF;

      IF ids[1] = ALL (ids) THEN PERFORM seqsvr_mark.serves_{feed}(ids[1]); END IF;
      SELECT array_agg(id), array_agg(up_to) INTO due_ids, due_up_tos
        FROM (SELECT id, max(up_to) AS up_to FROM unnest(ids, up_tos) AS given (id, up_to) GROUP BY id) AS highest
        WHERE coalesce(
          (SELECT up_to > mark AND state IS NULL FROM seqsvr_mark.marks_{feed} WHERE counter = id), up_to > 0);
      -- A physical replica returns here once it has caught up. Until then, the INSERT fails with 25006.
      IF due_ids IS NULL THEN RETURN seqsvr_mark.read_marks_{feed}(batch::text); END IF;
      BEGIN
        IF wait_ms IS NOT NULL THEN
          PERFORM set_config('lock_timeout', wait_ms, TRUE);
          PERFORM pg_advisory_xact_lock(hash_array_extended(due_ids, hashtext('{feed}')));
        END IF;
        INSERT INTO seqsvr_mark.marks_{feed} AS stored
          SELECT id, up_to FROM unnest(due_ids, due_up_tos) AS due (id, up_to)
          WHERE pg_try_advisory_xact_lock(hash_array_extended(ARRAY[id], hashtext('{feed}')))
          ON CONFLICT (counter) DO UPDATE SET mark = excluded.mark
            WHERE stored.mark < excluded.mark AND stored.state IS NULL;
      EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
        NULL; -- The block has been rolled back, so all of its counters count as busy.
      END;
      RETURN seqsvr_mark.read_marks_{feed}(batch::text);
    END $body$;
  $template$);
END $$;

-- Finds a column by its exact name, with or without quotes. The type is widened, so int and bigint can share a feed.
CREATE OR REPLACE FUNCTION seqsvr_mark._column(
  target regclass, wanted text, OUT name text, OUT type regtype, OUT collate_clause text
) LANGUAGE plpgsql AS $$
BEGIN
  -- quote_ident would leave the keywords of PL/pgSQL bare.
  SELECT '"' || replace(attname, '"', '""') || '"', atttypid,
      coalesce(' COLLATE ' || nullif(attcollation, 0)::regcollation::text, '')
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

-- Returns the names for templates that follow from the type of a counter column. is_id compares a counter with $1.
-- An extension's type, such as citext, has its = in the extension's schema.
CREATE OR REPLACE FUNCTION seqsvr_mark._names(feed text, target regclass, counter_column text) RETURNS jsonb
LANGUAGE sql AS $$
  SELECT jsonb_build_object(
    'feed', feed,
    'type', format_type(type, -1),
    'type_literal', quote_literal(format_type(type, -1)),
    'type_schema', typnamespace::regnamespace::text,
    'collate', collate_clause,
    'collation', quote_literal(coalesce(substring(collate_clause FROM ' COLLATE (.*)'), '-')),
    'is_id', format('OPERATOR(%s.=) $1::%s%s', typnamespace::regnamespace, format_type(type, -1), collate_clause))
  FROM seqsvr_mark._column(target, counter_column) JOIN pg_type ON oid = type
$$;

CREATE OR REPLACE FUNCTION seqsvr_mark._feed_names(feed text) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
  marks regclass := to_regclass('seqsvr_mark.' || quote_ident('marks_' || feed));
BEGIN
  IF marks IS NULL THEN RAISE 'feed % does not exist in this database', quote_nullable(feed); END IF;
  RETURN seqsvr_mark._names(feed, marks, 'counter');
END $$;

-- Replaces each {name} in one pass, so that braces in a user's names stay as they are.
CREATE OR REPLACE FUNCTION seqsvr_mark._fill(names jsonb, template text) RETURNS text LANGUAGE sql AS $$
  SELECT string_agg(coalesce(names->>part[2], part[1]), '' ORDER BY place)
  FROM regexp_matches(template, '([{]([a-z_]+)[}]|[^{]+|[{])', 'g') WITH ORDINALITY AS parts (part, place)
$$;

-- Fills a template, and executes its statements.
CREATE OR REPLACE PROCEDURE seqsvr_mark._run(names jsonb, statements text) LANGUAGE plpgsql AS $$
DECLARE
  refused text := (SELECT min(value) FROM jsonb_each_text(names) WHERE strpos(value, '$body$') > 0);
BEGIN
  IF refused IS NOT NULL THEN RAISE 'a name must not contain $body$, got %', refused; END IF;
  EXECUTE seqsvr_mark._fill(names, statements);
END $$;
