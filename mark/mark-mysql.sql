-- The mark as a trigger for MySQL and MariaDB. Run this file unchanged in your tables' database. See docs/mark.md.
-- No cursor is above its counter's mark, and every change commits above it. Running the file again keeps all marks.
-- A procedure cannot create a trigger, so protect and unprotect change nothing. They return the script to run.

-- A routine keeps the mode in which it was created. The templates below are strings in double quotes.
-- Functions return a binary collation, because MariaDB mixes no other with that of a driver's connection.
-- No argument of a CALL has a subquery, because two of them crash the parser of MariaDB 11.4.5.
SET @seqsvr_mark_mode = @@sql_mode, sql_mode = 'STRICT_ALL_TABLES';

CREATE TABLE IF NOT EXISTS seqsvr_mark_tables (feed varchar(40), name varchar(64), PRIMARY KEY (feed, name))
  ENGINE = InnoDB CHARSET utf8mb4 COLLATE utf8mb4_bin;

DELIMITER //

-- Adds a table to a feed, or repairs its triggers and procedures. Devices must not depend on the ignored columns.
DROP PROCEDURE IF EXISTS seqsvr_mark_protect//
CREATE PROCEDURE seqsvr_mark_protect(
  feed text CHARSET utf8mb4, target text CHARSET utf8mb4, counter_column text CHARSET utf8mb4,
  seq_column text CHARSET utf8mb4, ignored_columns text CHARSET utf8mb4
) SQL SECURITY INVOKER CALL _seqsvr_mark_protect(feed, target, counter_column, seq_column, ignored_columns, FALSE)//

-- Removes a table from a feed, and with the last table the feed.
DROP PROCEDURE IF EXISTS seqsvr_mark_unprotect//
CREATE PROCEDURE seqsvr_mark_unprotect(feed_name text CHARSET utf8mb4, target text CHARSET utf8mb4)
  SQL SECURITY INVOKER CALL _seqsvr_mark_unprotect(feed_name, target, FALSE)//

-- These two return a row for each statement of the script, because drivers do not know DELIMITER.
DROP PROCEDURE IF EXISTS seqsvr_mark_protect_statements//
CREATE PROCEDURE seqsvr_mark_protect_statements(
  feed text CHARSET utf8mb4, target text CHARSET utf8mb4, counter_column text CHARSET utf8mb4,
  seq_column text CHARSET utf8mb4, ignored_columns text CHARSET utf8mb4
) SQL SECURITY INVOKER CALL _seqsvr_mark_protect(feed, target, counter_column, seq_column, ignored_columns, TRUE)//

DROP PROCEDURE IF EXISTS seqsvr_mark_unprotect_statements//
CREATE PROCEDURE seqsvr_mark_unprotect_statements(feed text CHARSET utf8mb4, target text CHARSET utf8mb4)
  SQL SECURITY INVOKER CALL _seqsvr_mark_unprotect(feed, target, TRUE)//

-- Deletes those rows of a counter that meet a condition, which is SQL.
-- A device whose cursor is below one of them starts again. The others keep what they have.
DROP PROCEDURE IF EXISTS seqsvr_mark_purge//
CREATE PROCEDURE seqsvr_mark_purge(
  feed_name text CHARSET utf8mb4, target text CHARSET utf8mb4, id blob, row_condition text CHARSET utf8mb4
) SQL SECURITY INVOKER
BEGIN
  DECLARE literal, counter text CHARSET utf8mb4;
  DECLARE deleted_count bigint;
  CALL _seqsvr_mark_literal(feed_name, id, literal);
  SET target = _seqsvr_mark_table(target);
  SELECT MAX(counter_column) INTO counter FROM seqsvr_mark_tables
    WHERE feed = feed_name AND _seqsvr_mark_is_same_table(name, target);
  CALL _seqsvr_mark_require(counter IS NOT NULL,
    CONCAT('feed ', feed_name, ' has no table ', target, ': protect it with this file'));
  CALL _seqsvr_mark_require(row_condition IS NOT NULL, 'the condition must not be NULL');
  CALL _seqsvr_mark_delete(
    CONCAT('FROM ', _seqsvr_mark_quote(target), ' WHERE ', counter, ' = ', literal, ' AND (', row_condition, ')'),
    'purged', deleted_count);
END//

-- Lists the transactions that hold a counter's mark in this database, oldest first. It needs the privilege PROCESS.
-- MariaDB does not list its locks, so this tries the row that each connection would have locked as a writer.
-- A locked row of no connection belongs to a prepared transaction, which shows once no open one is left.
DROP PROCEDURE IF EXISTS seqsvr_mark_holders//
CREATE PROCEDURE seqsvr_mark_holders(counter_id blob) SQL SECURITY INVOKER
BEGIN
  DECLARE feed_name, literal text CHARSET utf8mb4;
  DECLARE holders longtext CHARSET utf8mb4 DEFAULT '[]';
  DECLARE feeds CURSOR FOR SELECT DISTINCT feed FROM seqsvr_mark_tables;
  DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN IF feed_name IS NOT NULL THEN ROLLBACK; END IF; RESIGNAL; END;
  -- This fails in an open transaction, which would keep the locks.
  SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  START TRANSACTION;
  OPEN feeds;
  BEGIN
    DECLARE EXIT HANDLER FOR NOT FOUND COMMIT;
    LOOP
      FETCH feeds INTO feed_name;
      BEGIN
        -- These mean that the feed's type has no such id.
        DECLARE EXIT HANDLER FOR SQLSTATE '22018', 1267, 1300 BEGIN END;
        CALL _seqsvr_mark_literal(feed_name, counter_id, literal);
        CALL _seqsvr_mark_add_holders(feed_name, literal, holders);
      END;
    END LOOP;
  END;
  SELECT feed, writer AS id, TIMESTAMPDIFF(SECOND, trx_started, NOW()) AS open_for,
      IF(writer IS NULL, 'prepared', command) AS state, user, host,
      IF(writer IS NULL, 'XA RECOVER', CONCAT('KILL ', writer)) AS to_end
    FROM JSON_TABLE(holders, '$[*]' COLUMNS (feed varchar(40) PATH '$[0]', writer bigint PATH '$[1]')) AS listed
      LEFT JOIN information_schema.processlist ON processlist.id = writer
      LEFT JOIN information_schema.innodb_trx ON trx_mysql_thread_id = writer
    ORDER BY trx_started IS NULL, trx_started;
END//

DROP PROCEDURE IF EXISTS _seqsvr_mark_add_holders//
CREATE PROCEDURE _seqsvr_mark_add_holders(
  feed text CHARSET utf8mb4, literal text CHARSET utf8mb4, INOUT holders longtext CHARSET utf8mb4
) SQL SECURITY INVOKER
BEGIN
  DECLARE known_count int DEFAULT JSON_LENGTH(holders);
  DECLARE writer bigint;
  DECLARE is_locked bool;
  DECLARE connections CURSOR FOR SELECT id FROM information_schema.processlist;
  OPEN connections;
  BEGIN
    DECLARE EXIT HANDLER FOR NOT FOUND CLOSE connections;
    LOOP
      FETCH connections INTO writer;
      CALL _seqsvr_mark_probe(feed, CONCAT(literal, ' AND writer = ', writer), is_locked);
      IF is_locked THEN SET holders = JSON_ARRAY_APPEND(holders, '$', JSON_ARRAY(feed, writer)); END IF;
    END LOOP;
  END;
  CALL _seqsvr_mark_probe(feed, literal, is_locked);
  IF is_locked AND JSON_LENGTH(holders) = known_count THEN
    SET holders = JSON_ARRAY_APPEND(holders, '$', JSON_ARRAY(feed));
  END IF;
END//

DROP PROCEDURE IF EXISTS _seqsvr_mark_probe//
CREATE PROCEDURE _seqsvr_mark_probe(feed text CHARSET utf8mb4, wanted text CHARSET utf8mb4, OUT is_locked bool)
  SQL SECURITY INVOKER
BEGIN
  DECLARE CONTINUE HANDLER FOR 1205, 3572 SET is_locked = TRUE;
  SET is_locked = FALSE;
  CALL _seqsvr_mark_execute(CONCAT('SELECT COUNT(*) INTO @seqsvr_mark_count FROM seqsvr_mark_writers_', feed,
    ' FORCE INDEX (PRIMARY) WHERE counter = ', wanted, ' FOR UPDATE NOWAIT'));
  -- The refused lock may have rolled the transaction back.
  COMMIT;
  SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
  START TRANSACTION;
END//

-- Takes one step of a counter's move between databases, and returns the next one's ticket. See existing-schema.md.
--
--   step     runs in                        state afterwards    returns
--   expect   the new database               expected            expected MOVE, or arrived MOVE if only forget is left
--   leave    the old one                    leaving             left MOVE PURGED MARK ROWS
--   receive  the transaction of the copy    copying CONNECTION  the same ticket
--   arrive   the same transaction           NULL                arrived MOVE
--   confirm  the old one                    unchanged           the same ticket, once the new one may become the home
--   forget   the old one                    left                the same ticket
--   cancel   the new one, then the old one  left, and NULL      cancelled MOVE
--
-- Each ticket proves the step before it, so a counter never lives in two databases, and its only copy is never deleted.
DROP PROCEDURE IF EXISTS seqsvr_mark_move//
CREATE PROCEDURE seqsvr_mark_move(
  feed_name text CHARSET utf8mb4, id blob, step text CHARSET utf8mb4, ticket text CHARSET utf8mb4
) SQL SECURITY INVOKER
BEGIN
  DECLARE literal text CHARSET utf8mb4;
  DECLARE is_outdated bool;
  DECLARE child text CHARSET utf8mb4;
  DECLARE is_in_copy bool DEFAULT step IN ('receive', 'arrive');
  DECLARE old_timeout bigint DEFAULT @@innodb_lock_wait_timeout;
  DECLARE form text CHARSET utf8mb4 DEFAULT CASE step
    WHEN 'expect' THEN '' WHEN 'leave' THEN 'expected MOVE' WHEN 'receive' THEN 'left MOVE N N N'
    WHEN 'arrive' THEN 'left MOVE N N N' WHEN 'confirm' THEN 'arrived MOVE' WHEN 'forget' THEN 'arrived MOVE'
    WHEN 'cancel' THEN '|cancelled MOVE'
  END;
  SET ticket = COALESCE(ticket, '');
  CALL _seqsvr_mark_require(form IS NOT NULL,
    CONCAT('a step is expect, leave, receive, arrive, confirm, forget or cancel, got ', QUOTE(step)));
  CALL _seqsvr_mark_require(
    CONCAT(ticket, '.') REGEXP CONCAT('^(', REPLACE(REPLACE(form, 'MOVE', '[0-9a-f-]{36}'), 'N', '[0-9]+'), ')[.]$'),
    CONCAT('step ', step, ' needs the ticket of the step before it, got ', QUOTE(ticket)));
  IF is_in_copy THEN
    BEGIN
      DECLARE EXIT HANDLER FOR 1305
        CALL _seqsvr_mark_require(FALSE, CONCAT('step ', step, ' must run in the transaction of the copy'));
      SAVEPOINT seqsvr_mark_move;
      RELEASE SAVEPOINT seqsvr_mark_move;
    END;
  ELSE
    -- This fails in a caller's transaction, which could undo a step after its ticket has been used.
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    START TRANSACTION;
  END IF;
  BEGIN
    DECLARE EXIT HANDLER FOR SQLEXCEPTION
      BEGIN IF NOT is_in_copy THEN ROLLBACK; END IF; SET innodb_lock_wait_timeout = old_timeout; RESIGNAL; END;
    -- New writers of the counter queue for this many seconds.
    SET innodb_lock_wait_timeout = 5;
    CALL _seqsvr_mark_literal(feed_name, id, literal);
    SET is_outdated = EXISTS (
        SELECT 1 FROM seqsvr_mark_tables JOIN information_schema.tables ON _seqsvr_mark_is_same_table(name, table_name)
        WHERE feed = feed_name AND table_schema = DATABASE() AND (counter_column IS NULL OR NOT EXISTS (
          SELECT 1 FROM information_schema.triggers
          WHERE trigger_schema = DATABASE() AND _seqsvr_mark_is_same_table(name, event_object_table)
            AND LOCATE(CONCAT(' seqsvr_mark_purges_', feed_name, ' '), action_statement))));
    CALL _seqsvr_mark_require(NOT is_outdated,
      CONCAT('feed ', feed_name, ' has an older trigger: repeat protect for each of its tables'));
    IF step = 'leave' THEN
      SET child = (SELECT MIN(table_name) FROM seqsvr_mark_tables
        JOIN information_schema.referential_constraints ON _seqsvr_mark_is_same_table(name, referenced_table_name)
        WHERE feed = feed_name AND unique_constraint_schema = DATABASE() AND delete_rule REGEXP 'CASCADE|SET');
      CALL _seqsvr_mark_require(child IS NULL, CONCAT('a move would change the rows of ', child, ': use RESTRICT'));
    END IF;
    CALL _seqsvr_mark_step(feed_name, literal, step, ticket);
    IF NOT is_in_copy THEN COMMIT; END IF;
    SET innodb_lock_wait_timeout = old_timeout;
  END;
  SELECT ticket;
END//

DROP PROCEDURE IF EXISTS _seqsvr_mark_step//
CREATE PROCEDURE _seqsvr_mark_step(
  feed text CHARSET utf8mb4, literal text CHARSET utf8mb4, step text CHARSET utf8mb4, INOUT ticket text CHARSET utf8mb4
) SQL SECURITY INVOKER
BEGIN
  DECLARE marks text CHARSET utf8mb4 DEFAULT CONCAT('seqsvr_marks_', feed);
  DECLARE purges text CHARSET utf8mb4 DEFAULT CONCAT('seqsvr_mark_purges_', feed);
  DECLARE given_id text CHARSET utf8mb4 DEFAULT SUBSTRING_INDEX(SUBSTRING_INDEX(ticket, ' ', 2), ' ', -1);
  DECLARE copying text CHARSET utf8mb4 DEFAULT CONCAT('copying ', CONNECTION_ID());
  DECLARE state, move_id text CHARSET utf8mb4;
  DECLARE mark, purged, total bigint;
  DECLARE is_awaited bool;
  -- The first statement waits for open writers, and the second for prepared ones.
  CALL _seqsvr_mark_execute(
    CONCAT('INSERT INTO ', marks, ' VALUES (', literal, ', 0) ON DUPLICATE KEY UPDATE mark = mark'));
  IF step IN ('expect', 'leave') THEN
    CALL _seqsvr_mark_execute(CONCAT('SELECT COUNT(*) INTO @seqsvr_mark_count FROM seqsvr_mark_writers_', feed,
      ' FORCE INDEX (PRIMARY) WHERE counter = ', literal, ' FOR UPDATE'));
  END IF;
  CALL _seqsvr_mark_execute(CONCAT('SELECT MAX(mark), MAX(state), MAX(move_id)',
    ' INTO @seqsvr_mark_mark, @seqsvr_mark_state, @seqsvr_mark_move_id FROM ', marks,
    ' WHERE counter = ', literal, ' FOR UPDATE'));
  SET mark = @seqsvr_mark_mark, state = @seqsvr_mark_state, move_id = @seqsvr_mark_move_id;
  CALL _seqsvr_mark_require(mark IS NOT NULL, CONCAT('the id must be a value of the counter column, got ', literal));
  SET is_awaited = state = 'expected' OR state LIKE 'copying%';

  IF step = 'expect' AND state IS NULL AND move_id IS NOT NULL THEN
    SET ticket = CONCAT('arrived ', move_id);
  ELSEIF step = 'expect' AND is_awaited THEN
    SET ticket = CONCAT('expected ', move_id);
  ELSEIF step = 'expect' AND (state IS NULL OR state = 'left') THEN
    CALL _seqsvr_mark_rows(feed, literal, FALSE, total);
    CALL _seqsvr_mark_require(total = 0, 'the counter already has rows here');
    SET state = 'expected', move_id = UUID(), ticket = CONCAT('expected ', move_id);
  ELSEIF step = 'leave' AND (state IS NULL OR (state = 'leaving' AND move_id = given_id)) THEN
    CALL _seqsvr_mark_rows(feed, literal, FALSE, total);
    CALL _seqsvr_mark_execute(
      CONCAT('SELECT COALESCE(MAX(seq), 0) INTO @seqsvr_mark_mark FROM ', purges, ' WHERE counter = ', literal));
    SET purged = @seqsvr_mark_mark, state = 'leaving', move_id = given_id;
    SET ticket = CONCAT_WS(' ', 'left', move_id, purged, mark, total);
  ELSEIF step = 'receive' AND is_awaited AND move_id = given_id THEN
    -- An earlier copy may have committed without arriving. Otherwise a DELETE would only lock other counters' gaps.
    IF state <> 'expected' THEN CALL _seqsvr_mark_delete_rows(feed, literal); END IF;
    SET state = copying;
  ELSEIF step = 'arrive' AND state = copying AND move_id = given_id THEN
    CALL _seqsvr_mark_rows(feed, literal, FALSE, total);
    CALL _seqsvr_mark_require(total = SUBSTRING_INDEX(ticket, ' ', -1),
      CONCAT('the copy of the counter must have ', SUBSTRING_INDEX(ticket, ' ', -1), ' rows, got ', total));
    SET purged = SUBSTRING_INDEX(SUBSTRING_INDEX(ticket, ' ', 3), ' ', -1);
    CALL _seqsvr_mark_execute(CONCAT('INSERT INTO ', purges, ' VALUES (', literal, ', ', purged,
      ') ON DUPLICATE KEY UPDATE seq = GREATEST(seq, ', purged, ')'));
    -- The old mark keeps out a late writer whose number a cursor has passed in the old database.
    SET mark = GREATEST(mark, CAST(SUBSTRING_INDEX(SUBSTRING_INDEX(ticket, ' ', 4), ' ', -1) AS SIGNED));
    SET state = NULL, ticket = CONCAT('arrived ', move_id);
  ELSEIF step = 'confirm' AND state IN ('leaving', 'left') AND move_id = given_id THEN
    DO 0; -- A new database that was restored from a backup has the ticket of an earlier move.
  ELSEIF step = 'forget' AND state IN ('leaving', 'left') AND move_id = given_id THEN
    CALL _seqsvr_mark_delete_rows(feed, literal);
    SET state = 'left';
  ELSEIF step = 'cancel' AND ticket = '' AND (is_awaited OR state = 'left') THEN
    CALL _seqsvr_mark_delete_rows(feed, literal);
    SET state = 'left', ticket = CONCAT('cancelled ', move_id);
  ELSEIF step = 'cancel' AND ticket <> '' AND (state IS NULL OR (state = 'leaving' AND move_id = given_id)) THEN
    IF state = 'leaving' THEN SET state = NULL, move_id = NULL; END IF;
  ELSE
    CALL _seqsvr_mark_require(FALSE, CONCAT('step ', step, ' does not fit the state ', COALESCE(state, 'here'),
      ' (move ', COALESCE(move_id, 'none'), '): finish or cancel that move'));
  END IF;
  CALL _seqsvr_mark_execute(CONCAT('UPDATE ', marks, ' SET mark = ', mark, ', state = ', QUOTE(state),
    ', move_id = ', QUOTE(move_id), ' WHERE counter = ', literal));
END//

-- Deletes a counter's rows. Each pass skips those that a foreign key still needs, so the tables need no order.
DROP PROCEDURE IF EXISTS _seqsvr_mark_delete_rows//
CREATE PROCEDURE _seqsvr_mark_delete_rows(feed text CHARSET utf8mb4, literal text CHARSET utf8mb4) SQL SECURITY INVOKER
BEGIN
  DECLARE total bigint;
  REPEAT CALL _seqsvr_mark_rows(feed, literal, TRUE, total); UNTIL total = 0 END REPEAT;
  CALL _seqsvr_mark_rows(feed, literal, FALSE, total);
  CALL _seqsvr_mark_require(total = 0, CONCAT('a foreign key or a lock keeps ', total, ' rows of the counter'));
END//

-- Counts or deletes a counter's rows in all tables of a feed.
DROP PROCEDURE IF EXISTS _seqsvr_mark_rows//
CREATE PROCEDURE _seqsvr_mark_rows(
  feed_name text CHARSET utf8mb4, literal text CHARSET utf8mb4, is_deleting bool, OUT total bigint
) SQL SECURITY INVOKER
BEGIN
  DECLARE clause text CHARSET utf8mb4;
  DECLARE clauses CURSOR FOR
    SELECT CONCAT('FROM ', _seqsvr_mark_quote(name), ' WHERE ', counter_column, ' = ')
      FROM seqsvr_mark_tables JOIN information_schema.tables ON _seqsvr_mark_is_same_table(name, table_name)
      WHERE feed = feed_name AND table_schema = DATABASE();
  DECLARE EXIT HANDLER FOR NOT FOUND CLOSE clauses;
  SET total = 0;
  OPEN clauses;
  LOOP
    FETCH clauses INTO clause;
    IF is_deleting THEN CALL _seqsvr_mark_delete(CONCAT('IGNORE ', clause, literal), 'moved', @seqsvr_mark_count);
    ELSE CALL _seqsvr_mark_execute(CONCAT('SELECT COUNT(*) INTO @seqsvr_mark_count ', clause, literal));
    END IF;
    SET total = total + @seqsvr_mark_count;
  END LOOP;
END//

-- Runs a DELETE that the triggers allow. The statement gives itself the permission, for its own start time only.
-- A plain flag would outlive a statement that is killed, because no handler runs then. The rows are purged or moved.
DROP PROCEDURE IF EXISTS _seqsvr_mark_delete//
CREATE PROCEDURE _seqsvr_mark_delete(
  clauses longtext CHARSET utf8mb4, fate text CHARSET utf8mb4, OUT deleted_count bigint
) SQL SECURITY INVOKER
BEGIN
  SET @seqsvr_mark_statement = CONCAT('DELETE ', clauses, ' AND (@seqsvr_mark_', fate, '_at := NOW(6)) IS NOT NULL');
  PREPARE seqsvr_mark_statement FROM @seqsvr_mark_statement;
  EXECUTE seqsvr_mark_statement;
  SET deleted_count = ROW_COUNT(), @seqsvr_mark_purged_at = NULL, @seqsvr_mark_moved_at = NULL;
END//

DROP PROCEDURE IF EXISTS _seqsvr_mark_execute//
CREATE PROCEDURE _seqsvr_mark_execute(statement longtext CHARSET utf8mb4) SQL SECURITY INVOKER
BEGIN
  SET @seqsvr_mark_statement = statement;
  PREPARE seqsvr_mark_statement FROM @seqsvr_mark_statement;
  EXECUTE seqsvr_mark_statement;
END//

-- Writes an id as a literal of its feed's type. Digits and hexadecimal bytes cannot be mistaken for SQL.
DROP PROCEDURE IF EXISTS _seqsvr_mark_literal//
CREATE PROCEDURE _seqsvr_mark_literal(feed_name text CHARSET utf8mb4, id blob, OUT literal text CHARSET utf8mb4)
  SQL SECURITY INVOKER
BEGIN
  DECLARE counter_type text CHARSET utf8mb4;
  DECLARE counter_column text CHARSET utf8mb4 DEFAULT 'counter';
  DECLARE is_known bool DEFAULT EXISTS (SELECT 1 FROM seqsvr_mark_tables WHERE feed = feed_name);
  CALL _seqsvr_mark_require_feed(feed_name);
  CALL _seqsvr_mark_require(is_known, CONCAT('feed ', feed_name, ' does not exist in this database'));
  CALL _seqsvr_mark_require(id IS NOT NULL, 'the id must not be NULL');
  CALL _seqsvr_mark_column(CONCAT('seqsvr_marks_', feed_name), counter_column, counter_type);
  IF counter_type <> 'decimal(20)' THEN
    SET literal = CONCAT(IF(counter_type LIKE '%binary(%', '', '_utf8mb4 '), "x'", HEX(id), "'");
  ELSEIF HEX(id) REGEXP '^(2D)?(3[0-9])+$' THEN
    SET literal = id;
  ELSE
    SET literal = LEFT(CONCAT('the id must be an integer, got ', QUOTE(CONVERT(id USING latin1))), 128);
    SIGNAL SQLSTATE '22018' SET MESSAGE_TEXT = literal;
  END IF;
END//

DROP PROCEDURE IF EXISTS _seqsvr_mark_protect//
CREATE PROCEDURE _seqsvr_mark_protect(
  feed text CHARSET utf8mb4, target text CHARSET utf8mb4, counter_column text CHARSET utf8mb4,
  seq_column text CHARSET utf8mb4, ignored_columns text CHARSET utf8mb4, is_for_driver bool
) SQL SECURITY INVOKER
BEGIN
  DECLARE counter_type, seq_type, marked_type, same longtext CHARSET utf8mb4;
  DECLARE creations, guards, clearing, procedures, script longtext CHARSET utf8mb4;
  DECLARE marked_column text CHARSET utf8mb4 DEFAULT 'counter';
  DECLARE table_engine text;
  DECLARE column_count int;
  DECLARE has_virtual_column bool;
  DECLARE refused text CHARSET utf8mb4;
  SET target = _seqsvr_mark_table(target);
  SET table_engine = (SELECT COALESCE(engine, 'a view') FROM information_schema.tables
    WHERE table_schema = DATABASE() AND table_name = target);
  CALL _seqsvr_mark_require_feed(feed);
  CALL _seqsvr_mark_require_name(target);
  CALL _seqsvr_mark_require(table_engine IS NOT NULL, CONCAT('table ', target, ' does not exist in ', DATABASE()));
  CALL _seqsvr_mark_require(table_engine = 'InnoDB', CONCAT('the table must use InnoDB, got ', table_engine));
  CALL _seqsvr_mark_require(@@innodb_flush_log_at_trx_commit NOT IN (0, 2),
    'innodb_flush_log_at_trx_commit must be 1, or a crash could lower a mark');
  CALL _seqsvr_mark_execute(CONCAT('SELECT ',
    REPLACE(_seqsvr_mark_refusal_template(), '{listed}', CONCAT("_utf8mb4 x'", HEX(target), "'")),
    ' INTO @seqsvr_mark_refusal'));
  CALL _seqsvr_mark_require(@seqsvr_mark_refusal IS NULL, @seqsvr_mark_refusal);
  SELECT COUNT(*), COALESCE(MIN(IF(_seqsvr_mark_is_plain(column_name), NULL, column_name)), '')
    INTO column_count, refused FROM information_schema.columns WHERE table_schema = DATABASE() AND table_name = target;
  CALL _seqsvr_mark_require_name(refused);
  CALL _seqsvr_mark_column(target, counter_column, counter_type);
  CALL _seqsvr_mark_column(target, seq_column, seq_type);
  CALL _seqsvr_mark_require(seq_type = 'decimal(20)', CONCAT('the number column must be an integer, got ', seq_type));
  CALL _seqsvr_mark_require(counter_type REGEXP '^(decimal[(]20[)]|varchar|varbinary|binary|uuid)',
    CONCAT('the counter column must be text, bytes, a uuid or an integer, got ', counter_type));
  SET has_virtual_column = EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = target AND extra LIKE '%VIRTUAL%'
      AND _seqsvr_mark_quote(column_name) IN (counter_column COLLATE utf8mb4_bin, seq_column));
  CALL _seqsvr_mark_require(NOT has_virtual_column,
    'the counter column and the number column must not be virtual: declare them STORED');
  CALL _seqsvr_mark_same(target, counter_column, seq_column, ignored_columns, same);
  IF EXISTS (SELECT 1 FROM information_schema.tables
      WHERE table_schema = DATABASE() AND table_name = CONCAT('seqsvr_marks_', feed)) THEN
    CALL _seqsvr_mark_column(CONCAT('seqsvr_marks_', feed), marked_column, marked_type);
    CALL _seqsvr_mark_require(marked_type = counter_type, _seqsvr_mark_conversion(feed, counter_type));
  END IF;
  CALL _seqsvr_mark_creations(feed, counter_type, creations);
  CALL _seqsvr_mark_guards(feed, target, guards);
  CALL _seqsvr_mark_clearing(feed, target, clearing);
  CALL _seqsvr_mark_procedures(feed, counter_type, marked_type IS NULL, procedures);

  -- LOCK TABLES keeps writers out while a trigger is replaced. The last DELETE forgets renamed and dropped tables.
  SET script = CONCAT(creations, guards, clearing, "
    DROP TRIGGER IF EXISTS {trigger}_insert//
    CREATE TRIGGER {trigger}_insert AFTER INSERT ON {table} FOR EACH ROW
    IF NOT CAST(@seqsvr_mark_allow AS BINARY) <=> 'relocate' THEN",
      REPLACE(_seqsvr_mark_check_template(), '{is_unchanged}', 'FALSE'), ";
    END IF//
    DROP TRIGGER IF EXISTS {trigger}_update//
    CREATE TRIGGER {trigger}_update AFTER UPDATE ON {table} FOR EACH ROW
    IF NEW.{counter} <> OLD.{counter} THEN
      SIGNAL SQLSTATE '23514' SET MESSAGE_TEXT =
        'a row cannot change its counter: leave a tombstone and insert a row (seqsvr_marks_{feed})';
    ELSEIF NOT ({same}) THEN", REPLACE(_seqsvr_mark_check_template(), '{is_unchanged}', 'NEW.{seq} = OLD.{seq}'), ";
    ELSE", _seqsvr_mark_unchanged_template(), ";
    END IF//
    DROP TRIGGER IF EXISTS {trigger}_delete//
    CREATE TRIGGER {trigger}_delete AFTER DELETE ON {table} FOR EACH ROW
    IF (CAST(@seqsvr_mark_allow AS BINARY) = 'relocate' OR @seqsvr_mark_moved_at = NOW(6)) IS NOT TRUE THEN
      IF (CAST(@seqsvr_mark_allow AS BINARY) = 'purge' OR @seqsvr_mark_purged_at = NOW(6)) IS NOT TRUE THEN
        SIGNAL SQLSTATE '23514' SET MESSAGE_TEXT =
          'devices would keep a deleted row: leave a tombstone, or call purge (seqsvr_marks_{feed})';
      ELSEIF OLD.{counter} IS NOT NULL AND OLD.{seq} > 0 THEN
        {latest} INSERT INTO seqsvr_mark_purges_{feed} VALUES (OLD.{counter}, OLD.{seq})
          ON DUPLICATE KEY UPDATE seq = GREATEST(seq, OLD.{seq});
      END IF;
    END IF//
    UNLOCK TABLES//
    REPLACE INTO seqsvr_mark_tables (feed, name, counter_column) VALUES ('{feed}', {name}, {counter_name})//
    DELETE FROM seqsvr_mark_tables WHERE feed = '{feed}' AND NOT EXISTS (SELECT 1 FROM information_schema.tables
      WHERE table_schema = DATABASE() AND _seqsvr_mark_is_same_table(name, table_name))//", procedures);
  SET script = REPLACE(script, '{audit}', _seqsvr_mark_audit_template());
  SET script = REPLACE(script, '{refusal}', REPLACE(_seqsvr_mark_refusal_template(), '{listed}', 'listed'));
  SET script = REPLACE(script, '{cascading_keys}', REPLACE(_seqsvr_mark_keys_template(), '{listed}', 'listed'));
  SET script = REPLACE(script, '{reject_moved}', "SIGNAL SQLSTATE '55000' SET MESSAGE_TEXT =
          'the counter has moved or is moving: look its database up again (seqsvr_marks_{feed})'");
  SET script = REPLACE(script, '{lock_writers}', "SELECT COUNT(*) INTO writer_count
          FROM seqsvr_mark_writers_{feed} FORCE INDEX (PRIMARY) WHERE counter = wanted FOR UPDATE");
  SET script = REPLACE(script, '{parse_batch}', _seqsvr_mark_batch_template());
  SET script = REPLACE(script, '{fetch_entry}', _seqsvr_mark_entry_template());
  -- In older MariaDB, JSON_UNQUOTE turns an emoji into ? (MDEV-35614). In MySQL, JSON_VALUE has a length limit.
  SET script = REPLACE(script, '{id}',
    IF(VERSION() LIKE '%MariaDB%', "JSON_VALUE(entry, '$[0]')", "JSON_UNQUOTE(JSON_EXTRACT(entry, '$[0]'))"));
  -- MySQL limits a message to 128 characters.
  SET script = REPLACE(script, '{advice}', IF(CHAR_LENGTH(feed) <= 10,
    'retry with a new number, or see "A mark above its counter" in mark.md',
    'write with a new number, or see mark.md'));
  SET script = REPLACE(script, '{argument_type}', IF(counter_type LIKE '%binary(%', 'blob', 'text CHARSET utf8mb4'));
  SET script = REPLACE(REPLACE(script, '{type}', counter_type), '{same}', same);
  SET script = REPLACE(REPLACE(script, '{counter}', counter_column), '{seq}', seq_column);
  SET script = REPLACE(REPLACE(script, '{counter_name}', QUOTE(counter_column)), '{column_count}', column_count);
  SET script = REPLACE(script, '{name_bytes}', HEX(target));
  -- MariaDB's snapshot isolation would fail a timely writer with 1020 if the mark had risen since its first read.
  -- MariaDB skips comments that begin with a version of MySQL 8.
  SET script = REPLACE(script, '{latest}', IF(EXISTS (
      SELECT 1 FROM /*M! information_schema.session_variables */ /*!80000 performance_schema.session_variables */ AS own
      WHERE variable_name = 'innodb_snapshot_isolation'),
    '/*M! SET STATEMENT innodb_snapshot_isolation = OFF FOR */', ''));
  CALL _seqsvr_mark_output(feed, target, script, is_for_driver);
END//

-- Returns the statements that create a feed's tables, or bring them up to date.
-- The marks have the column's type and collation, so two spellings share a mark exactly if they select the same rows.
-- Their state is NULL while the counter lives here. It is invisible, because older triggers insert without a list.
-- The highest purged numbers have a table of their own, so a long purge blocks neither writers nor raises.
DROP PROCEDURE IF EXISTS _seqsvr_mark_creations//
CREATE PROCEDURE _seqsvr_mark_creations(
  feed text CHARSET utf8mb4, counter_type text CHARSET utf8mb4, OUT script longtext CHARSET utf8mb4
) SQL SECURITY INVOKER
BEGIN
  DECLARE writers_type text CHARSET utf8mb4;
  DECLARE counter_column text CHARSET utf8mb4 DEFAULT 'counter';
  SET script = "
    CREATE TABLE IF NOT EXISTS seqsvr_marks_{feed} (counter {type} PRIMARY KEY, mark bigint NOT NULL) ENGINE = InnoDB//
    CREATE TABLE IF NOT EXISTS seqsvr_mark_writers_{feed}
      (counter {type}, writer bigint unsigned, PRIMARY KEY (counter, writer)) ENGINE = InnoDB//
    CREATE TABLE IF NOT EXISTS seqsvr_mark_purges_{feed}
      (counter {type} PRIMARY KEY, seq bigint NOT NULL) ENGINE = InnoDB//";
  IF NOT EXISTS (SELECT 1 FROM information_schema.columns
      WHERE table_schema = DATABASE() AND table_name = CONCAT('seqsvr_marks_', feed) AND column_name = 'state') THEN
    SET script = CONCAT(script, "
    ALTER TABLE seqsvr_marks_{feed}
      ADD state varchar(32) CHARSET ascii INVISIBLE, ADD move_id varchar(36) CHARSET ascii INVISIBLE//");
  END IF;
  IF EXISTS (SELECT 1 FROM information_schema.tables
      WHERE table_schema = DATABASE() AND table_name = CONCAT('seqsvr_mark_writers_', feed)) THEN
    CALL _seqsvr_mark_column(CONCAT('seqsvr_mark_writers_', feed), counter_column, writers_type);
    IF writers_type <> counter_type THEN
      SET script = CONCAT(script, "
    ALTER TABLE seqsvr_mark_purges_{feed} MODIFY counter {type}//
    ALTER TABLE seqsvr_mark_writers_{feed} MODIFY counter {type}//");
    END IF;
  END IF;
END//

-- Returns the clauses that select the columns of those foreign keys of {listed} that have an action ON UPDATE.
DROP FUNCTION IF EXISTS _seqsvr_mark_keys_template//
CREATE FUNCTION _seqsvr_mark_keys_template()
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC RETURN "information_schema.key_column_usage AS own
        WHERE own.table_schema = DATABASE() AND own.table_name = {listed} AND own.referenced_table_name IS NOT NULL
          AND own.constraint_name IN (SELECT constraint_name FROM information_schema.referential_constraints
            WHERE constraint_schema = DATABASE() AND table_name = {listed} AND update_rule REGEXP 'CASCADE|SET')"//

-- Returns the statements that guard the keys to which a table refers with an action ON UPDATE, and drop former guards.
-- A guard is a trigger on the parent that rejects a change of its key. New ones come first, so no change slips through.
DROP PROCEDURE IF EXISTS _seqsvr_mark_guards//
CREATE PROCEDURE _seqsvr_mark_guards(
  feed text CHARSET utf8mb4, target text CHARSET utf8mb4, OUT script longtext CHARSET utf8mb4
) SQL SECURITY INVOKER
BEGIN
  DECLARE parent, key_column text CHARSET utf8mb4;
  DECLARE parent_keys CURSOR FOR
    SELECT DISTINCT referenced_table_name, referenced_column_name FROM information_schema.key_column_usage
    WHERE table_schema = DATABASE() AND table_name = target AND referenced_table_name IS NOT NULL
      AND constraint_name IN (SELECT constraint_name FROM information_schema.referential_constraints
        WHERE constraint_schema = DATABASE() AND table_name = target AND update_rule REGEXP 'CASCADE|SET');
  SET script = _seqsvr_mark_guard_drops(feed, target);
  OPEN parent_keys;
  BEGIN
    DECLARE EXIT HANDLER FOR NOT FOUND CLOSE parent_keys;
    LOOP
      FETCH parent_keys INTO parent, key_column;
      CALL _seqsvr_mark_require_name(parent);
      CALL _seqsvr_mark_require_name(key_column);
      SET key_column = _seqsvr_mark_quote(key_column);
      SET script = CONCAT("
    CREATE TRIGGER {trigger}_key_", LEFT(SHA2(UUID(), 256), 16), " BEFORE UPDATE ON ", _seqsvr_mark_quote(parent), "
    FOR EACH ROW IF NOT CAST(NEW.", key_column, " AS BINARY) <=> CAST(OLD.", key_column, " AS BINARY) THEN
      SIGNAL SQLSTATE '23514' SET MESSAGE_TEXT = 'this key cannot change, because devices have it (feed {feed})';
    END IF//", script);
    END LOOP;
  END;
END//

-- Returns the statements that drop a table's guards, and those of the feed's tables that were renamed or dropped.
DROP FUNCTION IF EXISTS _seqsvr_mark_guard_drops//
CREATE FUNCTION _seqsvr_mark_guard_drops(feed_name text CHARSET utf8mb4, target text CHARSET utf8mb4)
  RETURNS longtext CHARSET utf8mb4 COLLATE utf8mb4_bin READS SQL DATA SQL SECURITY INVOKER
BEGIN
  DECLARE guard text CHARSET utf8mb4;
  DECLARE script longtext CHARSET utf8mb4 DEFAULT '';
  DECLARE guards CURSOR FOR SELECT trigger_name FROM information_schema.triggers
    WHERE trigger_schema = DATABASE() AND trigger_name REGEXP '^seqsvr_mark_[0-9a-f]{16}_key_'
      AND LOCATE(CONCAT('(feed ', feed_name, ')'), action_statement) AND NOT EXISTS (
        SELECT 1 FROM seqsvr_mark_tables JOIN information_schema.tables ON _seqsvr_mark_is_same_table(name, table_name)
        WHERE feed = feed_name AND table_schema = DATABASE() AND NOT _seqsvr_mark_is_same_table(name, target)
          AND LOCATE(_seqsvr_mark_trigger(feed_name, name), trigger_name) = 1);
  DECLARE EXIT HANDLER FOR NOT FOUND RETURN script;
  OPEN guards;
  LOOP
    FETCH guards INTO guard;
    SET script = CONCAT(script, "\n    DROP TRIGGER IF EXISTS ", guard, "//");
  END LOOP;
END//

-- Returns an expression that says why the mark cannot cover the table {listed}, or is NULL.
-- A foreign key's action fires no trigger, and a lock holds on one server only.
DROP FUNCTION IF EXISTS _seqsvr_mark_refusal_template//
CREATE FUNCTION _seqsvr_mark_refusal_template()
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC RETURN CONCAT("COALESCE(
      (SELECT CONCAT('foreign key ', MIN(constraint_name), ' changes rows ON DELETE: use RESTRICT')
        FROM information_schema.referential_constraints
        WHERE constraint_schema = DATABASE() AND table_name = {listed} AND delete_rule REGEXP 'CASCADE|SET'),
      /* A guard cannot be in another database, and does not see a key that changes by its own foreign key. */
      (SELECT CONCAT('foreign key ', MIN(own.constraint_name), ' changes rows ON UPDATE: use RESTRICT')
        FROM ", _seqsvr_mark_keys_template(), "
          AND (own.referenced_table_schema <> DATABASE() OR EXISTS (
            SELECT 1 FROM information_schema.key_column_usage AS above
              JOIN information_schema.referential_constraints AS actions USING (table_name, constraint_name)
            WHERE above.table_schema = DATABASE() AND actions.constraint_schema = DATABASE()
              AND above.table_name = own.referenced_table_name AND above.column_name = own.referenced_column_name
              AND CONCAT(actions.update_rule, REPLACE(actions.delete_rule, 'CASCADE', '')) REGEXP 'CASCADE|SET'))),
      (SELECT MIN('the mark does not cover several primaries, as in Galera or in a group with several of them')
        FROM ", IF(VERSION() LIKE '%MariaDB%', 'information', 'performance'), "_schema.global_variables
        WHERE (variable_name = 'wsrep_on' AND variable_value = 'ON')
          OR (variable_name = 'group_replication_single_primary_mode' AND variable_value = 'OFF')))")//

-- Returns the block that fails a raise if the mark no longer covers a table of its feed.
-- The catalog is slow, so a connection looks at most once a second.
DROP FUNCTION IF EXISTS _seqsvr_mark_audit_template//
CREATE FUNCTION _seqsvr_mark_audit_template()
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC RETURN "
    IF NOT @seqsvr_mark_audited_{feed} <=> UNIX_TIMESTAMP() THEN
      BEGIN
        DECLARE listed, refusal text CHARSET utf8mb4;
        DECLARE names CURSOR FOR SELECT name FROM seqsvr_mark_tables WHERE feed = '{feed}';
        DECLARE EXIT HANDLER FOR NOT FOUND SET @seqsvr_mark_audited_{feed} = UNIX_TIMESTAMP();
        /* The catalog skips a table that is being altered, so the next raise looks again. */
        DECLARE EXIT HANDLER FOR 1684 BEGIN END;
        OPEN names;
        LOOP
          FETCH names INTO listed;
          SELECT IF(EXISTS (SELECT 1 FROM information_schema.tables
                WHERE table_schema = DATABASE() AND table_name = listed)
              AND NOT EXISTS (SELECT 1 FROM information_schema.triggers
                WHERE event_object_schema = DATABASE() AND event_object_table = listed
                  AND LOCATE('(seqsvr_marks_{feed})', action_statement)),
            CONCAT('table ', listed, ' has lost its trigger: protect or unprotect it'), {refusal}) INTO refusal;
          SELECT COALESCE(refusal, CONCAT('foreign key ', MIN(own.constraint_name), ' acts ON UPDATE: repeat protect'))
            INTO refusal FROM {cascading_keys} AND NOT EXISTS (SELECT 1 FROM information_schema.triggers
              WHERE event_object_schema = DATABASE() AND event_object_table = own.referenced_table_name
                AND LOCATE('(feed {feed})', action_statement)
                AND LOCATE(CONCAT('OLD.`', REPLACE(own.referenced_column_name, '`', '``'), '` '), action_statement));
          IF refusal IS NOT NULL THEN SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = refusal; END IF;
        END LOOP;
      END;
    END IF"//

-- Returns the error for a counter whose type differs from that of the marks. It must fit into 128 characters.
DROP FUNCTION IF EXISTS _seqsvr_mark_conversion//
CREATE FUNCTION _seqsvr_mark_conversion(feed text CHARSET utf8mb4, counter_type text CHARSET utf8mb4)
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC
BEGIN
  DECLARE reason text CHARSET utf8mb4 DEFAULT 'another counter type; if intended: ';
  DECLARE command text CHARSET utf8mb4 DEFAULT
    CONCAT('ALTER TABLE seqsvr_marks_', feed, ' MODIFY counter ', REGEXP_REPLACE(counter_type, ' CHARSET [^ ]+', ''));
  RETURN IF(CHAR_LENGTH(reason) + CHAR_LENGTH(command) <= 128, CONCAT(reason, command), command);
END//

-- Returns the statements that lock a table, and undo the effects of renames, through which a trigger follows its table.
-- They drop the table's triggers from former names. A table that holds this one's names gets new ones for its triggers.
DROP PROCEDURE IF EXISTS _seqsvr_mark_clearing//
CREATE PROCEDURE _seqsvr_mark_clearing(
  feed text CHARSET utf8mb4, target text CHARSET utf8mb4, OUT script longtext CHARSET utf8mb4
) SQL SECURITY INVOKER
BEGIN
  DECLARE name, holder, operation, body, holders longtext CHARSET utf8mb4;
  DECLARE wanted text CHARSET utf8mb4 DEFAULT _seqsvr_mark_trigger(feed, target);
  DECLARE found_triggers CURSOR FOR
    SELECT trigger_name, event_object_table, event_manipulation, action_statement FROM information_schema.triggers
    WHERE trigger_schema = DATABASE() AND _seqsvr_mark_is_of_feed(feed, trigger_name, action_statement);
  SET script = '', holders = '';
  OPEN found_triggers;
  BEGIN
    DECLARE EXIT HANDLER FOR NOT FOUND CLOSE found_triggers;
    LOOP
      FETCH found_triggers INTO name, holder, operation, body;
      IF _seqsvr_mark_is_same_table(holder, target) THEN
        SET script = CONCAT(script, IF(LOCATE(wanted, name) = 1, "", CONCAT("\n    DROP TRIGGER ", name, "//")));
      ELSEIF LOCATE(wanted, name) = 1 THEN
        CALL _seqsvr_mark_require_name(holder);
        SET holder = _seqsvr_mark_quote(holder);
        IF NOT LOCATE(holder, holders) THEN SET holders = CONCAT(holders, ", ", holder, " WRITE"); END IF;
        SET script = CONCAT(script, "
    CREATE TRIGGER ", _seqsvr_mark_trigger(feed, UUID()), "_", LOWER(operation), " AFTER ", operation, " ON ", holder, "
    FOR EACH ROW ", body, "//
    DROP TRIGGER ", name, "//");
      END IF;
    END LOOP;
  END;
  SET script = CONCAT("\n    LOCK TABLES {table} WRITE", holders, "//", script);
END//

-- Returns the statements that create the readers' procedures, or replace those of an older revision, of another type or
-- of another account, which a restore may have left without its user. Increase the revision with each change of them.
DROP PROCEDURE IF EXISTS _seqsvr_mark_procedures//
CREATE PROCEDURE _seqsvr_mark_procedures(
  feed text CHARSET utf8mb4, counter_type text CHARSET utf8mb4, is_new_feed bool, OUT script longtext CHARSET utf8mb4
) SQL SECURITY INVOKER
BEGIN
  DECLARE revision int DEFAULT 4;
  DECLARE place int DEFAULT 0;
  DECLARE name, kind, verb, creation, grants longtext CHARSET utf8mb4;
  DECLARE is_current bool;
  SET script = '';
  REPEAT
    SET place = place + 1;
    SET name = CONCAT('seqsvr_mark_', ELT(place, 'serves_', 'read_marks_', 'raise_', 'try_raise_'), feed);
    SET kind = IF(place = 1, 'FUNCTION', 'PROCEDURE');
    SET creation = ELT(place, _seqsvr_mark_serves_template(), _seqsvr_mark_read_marks_template(),
      _seqsvr_mark_raise_template(), _seqsvr_mark_try_raise_template());
    SET creation = REPLACE(creation, '{comment}', CONCAT('{type}, revision ', revision));
    SELECT MAX(definer = CURRENT_USER() AND LOCATE(CONCAT(counter_type, ', revision '), routine_comment) = 1
        AND CAST(CONCAT('0', SUBSTRING_INDEX(routine_comment, ' ', -1)) AS UNSIGNED) >= revision)
      INTO is_current FROM information_schema.routines WHERE routine_schema = DATABASE() AND routine_name = name;
    SET verb = CONCAT('CREATE ', kind, ' IF NOT EXISTS '), grants = '';
    IF NOT is_current AND VERSION() LIKE '%MariaDB%' THEN
      SET verb = CONCAT('CREATE OR REPLACE ', kind, ' '); -- This is atomic, and keeps the grants.
    ELSEIF NOT is_current THEN
      CALL _seqsvr_mark_grants(name, grants);
      -- The unprotect of release 0.7.0 leaves a procedure behind, whose grants a new feed does not need.
      CALL _seqsvr_mark_require(grants IS NOT NULL OR is_new_feed,
        'to replace the old procedures with their grants, this account needs SELECT on mysql.procs_priv');
      -- An account that may not grant fails at these grants, before it has dropped anything.
      SET script = CONCAT_WS('', script, grants, "\n    DROP ", kind, " IF EXISTS ", name, "//");
    END IF;
    SET script = CONCAT_WS('', script, "\n    ", verb, name, creation, grants);
  UNTIL place = 4 END REPEAT;
END//

-- Returns the statements that repeat a procedure's grants, which MySQL drops with it, or NULL if they may not be read.
DROP PROCEDURE IF EXISTS _seqsvr_mark_grants//
CREATE PROCEDURE _seqsvr_mark_grants(name text CHARSET utf8mb4, OUT script longtext CHARSET utf8mb4)
  SQL SECURITY INVOKER
BEGIN
  DECLARE statement text CHARSET utf8mb4;
  DECLARE found_grants CURSOR FOR
    SELECT CONCAT('GRANT ', REPLACE(proc_priv, 'Grant', 'Grant Option'), ' ON ', routine_type, ' ', name,
        ' TO ', QUOTE(user), '@', QUOTE(CONVERT(host USING utf8mb4)))
      FROM mysql.procs_priv
      WHERE db = DATABASE() AND routine_name = name AND proc_priv <> '';
  DECLARE EXIT HANDLER FOR NOT FOUND CLOSE found_grants;
  DECLARE EXIT HANDLER FOR 1142, 1143 SET script = NULL;
  SET script = '';
  OPEN found_grants;
  LOOP
    FETCH found_grants INTO statement;
    SET script = CONCAT(script, "\n    ", statement, "//");
  END LOOP;
END//

DROP PROCEDURE IF EXISTS _seqsvr_mark_unprotect//
CREATE PROCEDURE _seqsvr_mark_unprotect(feed_name text CHARSET utf8mb4, target text CHARSET utf8mb4, is_for_driver bool)
  SQL SECURITY INVOKER
BEGIN
  DECLARE drops text CHARSET utf8mb4;
  DECLARE has_other_tables, is_known bool;
  SET target = _seqsvr_mark_table(target);
  CALL _seqsvr_mark_require_feed(feed_name);
  CALL _seqsvr_mark_require_name(target);
  -- A table that was renamed, and not protected again, can also be named as it was before.
  SELECT GROUP_CONCAT(IF(is_own, CONCAT("\n    DROP TRIGGER ", name, "//"), NULL) SEPARATOR ''), MAX(NOT is_own)
    INTO drops, has_other_tables
    FROM (
      SELECT trigger_name AS name, _seqsvr_mark_is_same_table(event_object_table, target)
          OR (LOCATE(_seqsvr_mark_trigger(feed_name, target), trigger_name) = 1
            AND NOT EXISTS (SELECT 1 FROM seqsvr_mark_tables
              WHERE feed = feed_name AND _seqsvr_mark_is_same_table(name, event_object_table))) AS is_own
        FROM information_schema.triggers
        WHERE trigger_schema = DATABASE() AND _seqsvr_mark_is_of_feed(feed_name, trigger_name, action_statement)
    ) AS found_triggers;
  -- protect forgets a table that no longer exists.
  SET is_known =
    drops IS NOT NULL OR EXISTS (SELECT 1 FROM seqsvr_mark_tables WHERE feed = feed_name AND name = target)
      OR (has_other_tables AND NOT EXISTS (
        SELECT 1 FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = target));
  CALL _seqsvr_mark_require(is_known, CONCAT('feed ', feed_name, ' has no table ', target));
  SET has_other_tables = has_other_tables OR EXISTS (
    SELECT 1 FROM seqsvr_mark_tables JOIN information_schema.tables ON _seqsvr_mark_is_same_table(name, table_name)
      WHERE feed = feed_name AND name <> target AND table_schema = DATABASE());
  SET drops = CONCAT_WS('', drops, _seqsvr_mark_guard_drops(feed_name, target));
  CALL _seqsvr_mark_output(feed_name, target, CONCAT_WS('', drops, IF(has_other_tables, "", "
    DROP PROCEDURE IF EXISTS seqsvr_mark_raise_{feed}//
    DROP PROCEDURE IF EXISTS seqsvr_mark_try_raise_{feed}//
    DROP PROCEDURE IF EXISTS seqsvr_mark_read_marks_{feed}//
    DROP FUNCTION IF EXISTS seqsvr_mark_serves_{feed}//
    DROP TABLE IF EXISTS seqsvr_marks_{feed}, seqsvr_mark_writers_{feed}, seqsvr_mark_purges_{feed}//"), "
    DELETE FROM seqsvr_mark_tables WHERE feed = '{feed}' AND name = {name}//"), is_for_driver);
END//

-- Returns the writers' side. A trigger runs as the account that created it, so writers need no grant.
-- With their longest feed names, its messages just fit MySQL's limit of 128 characters.
DROP FUNCTION IF EXISTS _seqsvr_mark_check_template//
CREATE FUNCTION _seqsvr_mark_check_template()
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC RETURN "
    BEGIN
      DECLARE wanted {type} DEFAULT NEW.{counter};
      DECLARE passed bigint;
      DECLARE move_state varchar(32) CHARSET ascii;
      DECLARE own_id bigint unsigned DEFAULT CONNECTION_ID();
      DECLARE problem varchar(128);
      IF wanted IS NOT NULL THEN
        /* Only a row that exists can be locked. Without the alias, the SELECT inherits the write lock of the INSERT. */
        {latest} INSERT IGNORE INTO seqsvr_marks_{feed} VALUES (wanted, 0);
        {latest} SELECT mark, state INTO passed, move_state
          FROM seqsvr_marks_{feed} AS shared WHERE counter = wanted LOCK IN SHARE MODE;
      END IF;
      IF move_state IS NOT NULL THEN
        IF move_state <> CONCAT('copying ', own_id) THEN {reject_moved}; END IF;
      ELSEIF wanted IS NULL OR COALESCE(NEW.{seq}, 0) < 1 THEN
        SIGNAL SQLSTATE '23514' SET MESSAGE_TEXT =
          'a row needs a counter and a number of at least 1: store it with write (seqsvr_marks_{feed})';
      ELSEIF (NEW.{seq} > passed) IS NOT TRUE THEN
        SET problem = CONCAT('a reader has passed this number: ',
          IF({is_unchanged}, 'retry a late edit, renumber a backfill', '{advice}'),
          ' (seqsvr_marks_{feed})');
        SIGNAL SQLSTATE '40001' SET MESSAGE_TEXT = problem;
      ELSE
        /* A prepared transaction loses its shared locks: on MariaDB at once, and on MySQL in a restart. */
        /* The lock of a row that it has written stays, even if it has deleted that row again. */
        {latest} INSERT INTO seqsvr_mark_writers_{feed} VALUES (wanted, own_id);
        {latest} DELETE FROM seqsvr_mark_writers_{feed} WHERE counter = wanted AND writer = own_id;
      END IF;
    END"//

-- Returns the writers' side for an update that changes none of the columns that the trigger compares.
-- It may have changed a column that was added later, so each statement counts the columns once.
DROP FUNCTION IF EXISTS _seqsvr_mark_unchanged_template//
CREATE FUNCTION _seqsvr_mark_unchanged_template()
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC RETURN "
    BEGIN
      DECLARE wanted {type} DEFAULT NEW.{counter};
      DECLARE own_name text CHARSET utf8mb4 DEFAULT UNHEX('{name_bytes}');
      DECLARE move_state varchar(32) CHARSET ascii;
      DECLARE column_count int;
      SELECT MAX(state) INTO move_state FROM seqsvr_marks_{feed} AS unlocked WHERE counter = wanted;
      IF move_state <> CONCAT('copying ', CONNECTION_ID()) THEN {reject_moved}; END IF;
      IF NOT @{trigger}_counted_at <=> NOW(6) THEN
        SELECT COUNT(*) INTO column_count FROM information_schema.columns
          WHERE table_schema = DATABASE() AND table_name = own_name;
        IF column_count > {column_count} THEN
          SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'the table has a new column: repeat protect (seqsvr_marks_{feed})';
        END IF;
        SET @{trigger}_counted_at = NOW(6);
      END IF;
    END"//

-- Returns the function that fails for a counter that has moved, from its parameters on.
DROP FUNCTION IF EXISTS _seqsvr_mark_serves_template//
CREATE FUNCTION _seqsvr_mark_serves_template()
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC RETURN "(given {argument_type}) RETURNS bool
    READS SQL DATA COMMENT '{comment}'
    BEGIN
      DECLARE wanted {type} DEFAULT given;
      DECLARE move_state varchar(32) CHARSET ascii;
      SELECT MAX(state) INTO move_state FROM seqsvr_marks_{feed} WHERE counter = wanted;
      IF move_state IS NOT NULL THEN {reject_moved}; END IF;
      RETURN TRUE;
    END//"//

-- Returns the raise of one counter, from its parameters on.
DROP FUNCTION IF EXISTS _seqsvr_mark_raise_template//
CREATE FUNCTION _seqsvr_mark_raise_template()
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC RETURN "(given {argument_type}, up_to bigint)
    COMMENT '{comment}'
    BEGIN
      /* A parameter of this type would be converted in the caller's sql_mode, which may cut it silently. */
      DECLARE wanted {type} DEFAULT given;
      DECLARE passed, writer_count bigint;
      DECLARE move_state varchar(32) CHARSET ascii;
      DECLARE old_timeout bigint DEFAULT @@innodb_lock_wait_timeout;
      IF wanted IS NULL OR up_to IS NULL THEN
        SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'the counter and up_to must not be NULL';
      ELSEIF CONCAT(@@read_only) NOT IN ('0', 'OFF') THEN
        /* The procedure runs as an administrator, whom read_only does not stop. */
        SIGNAL SQLSTATE '25006' SET MESSAGE_TEXT = 'raise the mark and read on the primary';
      END IF;
      /* This fails in an open transaction, which START TRANSACTION would commit. */
      SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
      START TRANSACTION;
      BEGIN
        DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; SET innodb_lock_wait_timeout = old_timeout; RESIGNAL; END;
        /* New writers of the counter queue for this many seconds. */
        SET innodb_lock_wait_timeout = 1;
        {audit};
        SELECT MAX(mark), MAX(state) INTO passed, move_state FROM seqsvr_marks_{feed} WHERE counter = wanted;
        IF move_state IS NULL AND (passed IS NULL OR passed < up_to) THEN
          INSERT INTO seqsvr_marks_{feed} VALUES (wanted, up_to) ON DUPLICATE KEY UPDATE mark = GREATEST(mark, up_to);
          {lock_writers};
          SELECT MAX(state) INTO move_state FROM seqsvr_marks_{feed} WHERE counter = wanted FOR UPDATE;
        END IF;
        IF move_state IS NOT NULL THEN {reject_moved}; END IF;
        COMMIT;
        SET innodb_lock_wait_timeout = old_timeout;
      END;
    END//"//

-- Returns the raise of a batch, which skips counters with an open writer. It takes 1 to 1,000 pairs of id and upTo,
-- as in [["ada","12"],[{"hex":"00ff"},"7"]], and returns the answer of read_marks, as in 12,3.
-- A single entry can wait for writers, for 1 to 60,000 ms, which are rounded up to seconds: [["ada","12",500]].
DROP FUNCTION IF EXISTS _seqsvr_mark_try_raise_template//
CREATE FUNCTION _seqsvr_mark_try_raise_template()
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC RETURN "(batch longtext CHARSET utf8mb4)
    COMMENT '{comment}'
    BEGIN
      DECLARE wait_ms text CHARSET utf8mb4 DEFAULT JSON_EXTRACT(batch, '$[0][2]');
      DECLARE writer_count bigint;
      DECLARE attempt_count int DEFAULT 0;
      DECLARE is_busy bool;
      DECLARE old_timeout bigint DEFAULT @@innodb_lock_wait_timeout;
      {parse_batch};
      IF wait_ms NOT REGEXP '^[1-9][0-9]{0,4}$' OR wait_ms > 60000 THEN
        SET problem = CONCAT('a wait must be 1 to 60000 ms, got ', LEFT(wait_ms, 60));
        SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = problem;
      ELSEIF CONCAT(@@read_only) NOT IN ('0', 'OFF') THEN
        SIGNAL SQLSTATE '25006' SET MESSAGE_TEXT = 'raise the mark and read on the primary';
      END IF;
      /* Either statement fails in an open transaction. A dirty read finds a mark that an open writer has inserted. */
      IF wait_ms IS NULL THEN SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED;
      ELSE SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
      END IF;
      START TRANSACTION;
      BEGIN
        DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; SET innodb_lock_wait_timeout = old_timeout; RESIGNAL; END;
        SET innodb_lock_wait_timeout = (CAST(COALESCE(wait_ms, 1) AS UNSIGNED) + 999) DIV 1000;
        {audit};
        /* An INSERT cannot skip a lock on its gap. If one fails, a second attempt raises only the existing marks. */
        REPEAT
          IF is_busy THEN
            SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
            START TRANSACTION;
          END IF;
          SET attempt_count = attempt_count + 1, is_busy = FALSE;
          OPEN entries;
          BEGIN
            DECLARE EXIT HANDLER FOR NOT FOUND COMMIT;
            /* These are a conflict with a snapshot, a lock timeout and a deadlock. */
            DECLARE EXIT HANDLER FOR 1020, 1205, 1213 BEGIN ROLLBACK; SET is_busy = TRUE; END;
            raising: LOOP
              {fetch_entry};
              IF up_to = 0 THEN ITERATE raising; END IF;
              SELECT MAX(mark), MAX(state) INTO passed, move_state FROM seqsvr_marks_{feed} WHERE counter = wanted;
              IF COALESCE(passed, 0) >= up_to OR move_state IS NOT NULL THEN ITERATE raising; END IF;
              IF wait_ms IS NOT NULL THEN
                INSERT INTO seqsvr_marks_{feed} VALUES (wanted, 0) ON DUPLICATE KEY UPDATE mark = mark;
                {lock_writers};
              ELSE
                IF passed IS NOT NULL THEN
                  SELECT MAX(mark) INTO passed FROM seqsvr_marks_{feed} WHERE counter = wanted FOR UPDATE SKIP LOCKED;
                ELSEIF attempt_count = 1 THEN
                  /* Only MariaDB runs the next line. The shortest timeout of MySQL is one second. */
                  /*M! SET STATEMENT innodb_lock_wait_timeout = 0 FOR */
                  INSERT INTO seqsvr_marks_{feed} VALUES (wanted, 0) ON DUPLICATE KEY UPDATE mark = mark;
                  SET passed = 0;
                END IF;
                IF passed IS NULL THEN ITERATE raising; END IF;
                BEGIN
                  /* A writer is prepared. The refused lock may have rolled the transaction back, so begin another. */
                  DECLARE EXIT HANDLER FOR 1205, 3572 BEGIN
                    COMMIT;
                    SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED;
                    START TRANSACTION;
                    SET passed = NULL;
                  END;
                  /*M! SET STATEMENT innodb_lock_wait_timeout = 0 FOR */ {lock_writers} /*!80000 NOWAIT */;
                END;
                IF passed IS NULL THEN ITERATE raising; END IF;
              END IF;
              UPDATE seqsvr_marks_{feed} SET mark = up_to WHERE counter = wanted AND mark < up_to AND state IS NULL;
            END LOOP;
          END;
          CLOSE entries;
        UNTIL NOT is_busy OR wait_ms IS NOT NULL OR attempt_count = 2 END REPEAT;
        SET innodb_lock_wait_timeout = old_timeout;
      END;
      /* The answer is read AFTER the commit or the rollback, so it has only committed marks. */
      CALL seqsvr_mark_read_marks_{feed}(batch);
    END//"//

-- Returns the procedure that answers a batch of try_raise without raising, so that a replica can run it too.
-- An entry gets the lower of its upTo and its mark. An upTo of 0 instead asks for the highest purged number. That is
-- negated, so the lower of two databases' answers is always the safe one.
-- A counter that has moved fails if it is alone. Otherwise it gets 0, so that the others go on.
DROP FUNCTION IF EXISTS _seqsvr_mark_read_marks_template//
CREATE FUNCTION _seqsvr_mark_read_marks_template()
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC RETURN "(batch longtext CHARSET utf8mb4)
    COMMENT '{comment}'
    BEGIN
      DECLARE marks text CHARSET utf8mb4;
      DECLARE first_id {type};
      DECLARE is_alone bool DEFAULT TRUE;
      {parse_batch};
      SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
      START TRANSACTION;
      OPEN entries;
      BEGIN
        DECLARE EXIT HANDLER FOR SQLEXCEPTION BEGIN ROLLBACK; RESIGNAL; END;
        DECLARE EXIT HANDLER FOR NOT FOUND COMMIT;
        LOOP
          {fetch_entry};
          SET first_id = COALESCE(first_id, wanted), is_alone = is_alone AND wanted = first_id;
          IF up_to > 0 THEN
            SELECT IF(MAX(state) IS NULL, LEAST(up_to, COALESCE(MAX(mark), 0)), 0), MAX(state) INTO passed, move_state
              FROM seqsvr_marks_{feed} WHERE counter = wanted;
          ELSE
            SELECT -COALESCE(MAX(seq), 0) INTO passed FROM seqsvr_mark_purges_{feed} WHERE counter = wanted;
          END IF;
          SET marks = CONCAT_WS(',', marks, passed);
        END LOOP;
      END;
      IF is_alone AND move_state IS NOT NULL THEN {reject_moved}; END IF;
      SELECT marks;
    END//"//

-- Returns the last declarations of a procedure that takes a batch, and the check of its length.
DROP FUNCTION IF EXISTS _seqsvr_mark_batch_template//
CREATE FUNCTION _seqsvr_mark_batch_template()
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC RETURN "DECLARE wanted {type};
      DECLARE entry_count int DEFAULT IF(JSON_VALID(batch) AND JSON_TYPE(batch) = 'ARRAY', JSON_LENGTH(batch), 0);
      DECLARE up_to, passed bigint;
      DECLARE move_state varchar(32) CHARSET ascii;
      DECLARE problem text CHARSET utf8mb4;
      DECLARE entries CURSOR FOR
        SELECT pair FROM JSON_TABLE(batch, '$[*]' COLUMNS (place FOR ORDINALITY, pair json PATH '$')) AS listed
        ORDER BY place;
      IF entry_count NOT BETWEEN 1 AND 1000 THEN
        SET problem = CONCAT_WS(' ', 'a batch must be an array of 1 to 1000 entries, got', LEFT(batch, 60));
        SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = problem;
      END IF"//

-- Returns the block that reads the next entry of a batch into the variables wanted and up_to.
DROP FUNCTION IF EXISTS _seqsvr_mark_entry_template//
CREATE FUNCTION _seqsvr_mark_entry_template()
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC RETURN "
    BEGIN
      DECLARE entry, digits longtext CHARSET utf8mb4;
      DECLARE given {argument_type};
      FETCH entries INTO entry;
      IF JSON_TYPE(JSON_EXTRACT(entry, '$[0]')) = 'STRING' THEN
        SET given = {id};
      ELSEIF '{argument_type}' = 'blob' AND JSON_TYPE(JSON_EXTRACT(entry, '$[0].hex')) = 'STRING' THEN
        SET digits = JSON_UNQUOTE(JSON_EXTRACT(entry, '$[0].hex'));
        SET given = IF(LENGTH(digits) MOD 2 = 0, UNHEX(digits), NULL);
      END IF;
      SET wanted = given, digits = JSON_UNQUOTE(JSON_EXTRACT(entry, '$[1]'));
      /* Even strict mode rounds a fraction, which would raise the mark of another counter. */
      IF (wanted IS NOT NULL AND ('{type}' <> 'decimal(20)' OR CAST(given AS decimal(50, 30)) MOD 1 = 0)
          AND JSON_TYPE(JSON_EXTRACT(entry, '$[1]')) = 'STRING' AND digits <> '' AND digits NOT REGEXP '[^0-9]'
          AND JSON_LENGTH(entry) <= IF(entry_count = 1, 3, 2)) IS NOT TRUE THEN
        SET problem = CONCAT('an entry must be an id of the column, a decimal string and, if alone, a wait, got ',
          LEFT(COALESCE(entry, 'null'), 40));
        SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = problem;
      END IF;
      SET up_to = digits;
    END"//

-- Builds the condition that no synced column has changed. It compares text as bytes, to see a change of case.
DROP PROCEDURE IF EXISTS _seqsvr_mark_same//
CREATE PROCEDURE _seqsvr_mark_same(
  target text CHARSET utf8mb4, counter_column text CHARSET utf8mb4, seq_column text CHARSET utf8mb4,
  ignored_columns text CHARSET utf8mb4, OUT same longtext CHARSET utf8mb4
) SQL SECURITY INVOKER
BEGIN
  DECLARE ignored, name, unused_type text CHARSET utf8mb4 DEFAULT '';
  DECLARE old_length bigint unsigned DEFAULT @@group_concat_max_len;
  WHILE ignored_columns <> '' DO
    SET name = SUBSTRING_INDEX(ignored_columns, ',', 1);
    SET ignored_columns = SUBSTRING(ignored_columns, CHAR_LENGTH(name) + 2), name = TRIM(name);
    CALL _seqsvr_mark_column(target, name, unused_type);
    SET ignored = CONCAT(ignored, ',', name);
  END WHILE;
  CALL _seqsvr_mark_require(
    counter_column <> seq_column AND NOT FIND_IN_SET(counter_column, ignored) AND NOT FIND_IN_SET(seq_column, ignored),
    'the counter column, the number column and the ignored columns must differ');
  -- MySQL's default would cut the condition after a few columns. This is enough for InnoDB's limit of 1,017.
  SET group_concat_max_len = 1048576;
  SELECT GROUP_CONCAT(
      REPLACE(IF(collation_name IS NULL, 'NEW.? <=> OLD.?', 'CAST(NEW.? AS BINARY) <=> CAST(OLD.? AS BINARY)'),
        '?', _seqsvr_mark_quote(column_name))
      ORDER BY ordinal_position SEPARATOR '\n      AND ')
    INTO same FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = target
      AND NOT FIND_IN_SET(_seqsvr_mark_quote(column_name), ignored COLLATE utf8mb4_bin);
  SET group_concat_max_len = old_length;
END//

-- Finds a column, and quotes its name. The type is widened, so int and bigint can share a feed.
DROP PROCEDURE IF EXISTS _seqsvr_mark_column//
CREATE PROCEDURE _seqsvr_mark_column(
  target text CHARSET utf8mb4, INOUT name text CHARSET utf8mb4, OUT wide_type text CHARSET utf8mb4
) SQL SECURITY INVOKER
BEGIN
  SELECT _seqsvr_mark_quote(column_name), CASE
      WHEN data_type REGEXP '^((tiny|small|medium|big)?int|decimal)$' AND numeric_scale = 0 THEN 'decimal(20)'
      WHEN data_type REGEXP '(char|text)$'
        THEN CONCAT('varchar(512) CHARSET ', character_set_name, ' COLLATE ', collation_name)
      ELSE CONVERT(column_type USING utf8mb4)
    END
    INTO name, wide_type FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = target
      AND LOWER(_seqsvr_mark_quote(column_name)) COLLATE utf8mb4_bin IN (LOWER(name), LOWER(_seqsvr_mark_quote(name)));
  CALL _seqsvr_mark_require(wide_type IS NOT NULL, CONCAT('table ', target, ' has no column ', name));
END//

-- Completes a script and returns it. Strict mode makes a reader's argument of the wrong type an error.
DROP PROCEDURE IF EXISTS _seqsvr_mark_output//
CREATE PROCEDURE _seqsvr_mark_output(
  feed text CHARSET utf8mb4, target text CHARSET utf8mb4, script longtext CHARSET utf8mb4, is_for_driver bool
) SQL SECURITY INVOKER
BEGIN
  DECLARE opening text CHARSET utf8mb4 DEFAULT "SET @seqsvr_mark_mode = @@sql_mode, sql_mode = 'STRICT_ALL_TABLES'";
  DECLARE closing text CHARSET utf8mb4 DEFAULT "SET sql_mode = @seqsvr_mark_mode";
  SET script = REPLACE(script, '{trigger}', _seqsvr_mark_trigger(feed, target));
  SET script = REPLACE(REPLACE(script, '{feed}', feed), '{name}', QUOTE(target));
  SET script = REPLACE(script, '{table}', _seqsvr_mark_quote(target));
  IF is_for_driver THEN
    SET script = JSON_QUOTE(CONCAT(opening, "//", script, "\nCOMMIT//\n", closing));
    SELECT statement
      FROM JSON_TABLE(CONCAT('[', REPLACE(script, '//\\n', '","'), ']'), '$[*]'
        COLUMNS (place FOR ORDINALITY, statement longtext CHARSET utf8mb4 PATH '$')) AS statements
      ORDER BY place;
  ELSE
    SELECT CONCAT(opening, ";\nDELIMITER //", script, "\nDELIMITER ;\nCOMMIT;\n", closing, ";")
      AS `-- Run this script to apply the change.`;
  END IF;
END//

-- Returns how the names of a table's triggers begin. A hash keeps them within 64 characters.
DROP FUNCTION IF EXISTS _seqsvr_mark_trigger//
CREATE FUNCTION _seqsvr_mark_trigger(feed text CHARSET utf8mb4, target text CHARSET utf8mb4)
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC
  RETURN CONCAT('seqsvr_mark_', LEFT(SHA2(CONCAT(feed, '.', target), 256), 16))//

DROP FUNCTION IF EXISTS _seqsvr_mark_is_of_feed//
CREATE FUNCTION _seqsvr_mark_is_of_feed(
  feed text CHARSET utf8mb4, name text CHARSET utf8mb4, body longtext CHARSET utf8mb4
) RETURNS bool DETERMINISTIC
  RETURN name REGEXP '^seqsvr_mark_[0-9a-f]{16}_(insert|update|delete)$'
    AND LOCATE(CONCAT(' seqsvr_marks_', feed, ' '), body) + LOCATE(CONCAT('(seqsvr_marks_', feed, ')'), body) > 0//

DROP FUNCTION IF EXISTS _seqsvr_mark_is_same_table//
CREATE FUNCTION _seqsvr_mark_is_same_table(name text CHARSET utf8mb4, other text CHARSET utf8mb4)
  RETURNS bool DETERMINISTIC
  RETURN IF(@@lower_case_table_names = 0,
    name COLLATE utf8mb4_bin = other, LOWER(name) COLLATE utf8mb4_bin = LOWER(other))//

-- Removes quotes and the name of this database from the name of a table.
DROP FUNCTION IF EXISTS _seqsvr_mark_table//
CREATE FUNCTION _seqsvr_mark_table(name text CHARSET utf8mb4)
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC
BEGIN
  IF SUBSTRING_INDEX(name, '.', 1) COLLATE utf8mb4_bin IN (DATABASE(), _seqsvr_mark_quote(DATABASE())) THEN
    SET name = SUBSTRING(name, LOCATE('.', name) + 1);
  END IF;
  RETURN IF(name LIKE '`%`', REPLACE(SUBSTRING(name, 2, CHAR_LENGTH(name) - 2), '``', '`'), name);
END//

DROP FUNCTION IF EXISTS _seqsvr_mark_quote//
CREATE FUNCTION _seqsvr_mark_quote(name text CHARSET utf8mb4)
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC
  RETURN CONCAT('`', REPLACE(name, '`', '``'), '`')//

DROP PROCEDURE IF EXISTS _seqsvr_mark_require_feed//
CREATE PROCEDURE _seqsvr_mark_require_feed(feed text CHARSET utf8mb4) SQL SECURITY INVOKER
  CALL _seqsvr_mark_require(
    feed COLLATE utf8mb4_bin REGEXP '^[a-z][a-z0-9_]{0,39}$' AND _seqsvr_mark_is_plain(REPLACE(feed, '_', '')),
    CONCAT('a feed name has up to 40 of a-z, 0-9 and _, and starts with a letter, got ', feed))//

DROP PROCEDURE IF EXISTS _seqsvr_mark_require_name//
CREATE PROCEDURE _seqsvr_mark_require_name(name text CHARSET utf8mb4) SQL SECURITY INVOKER
  CALL _seqsvr_mark_require(_seqsvr_mark_is_plain(name),
    CONCAT('a name must not contain {, a backslash, a control character or seqsvr_mark, got ', JSON_QUOTE(name)))//

-- Whether a name can be mistaken neither for a placeholder, nor for the end of a statement, nor for one of ours.
DROP FUNCTION IF EXISTS _seqsvr_mark_is_plain//
CREATE FUNCTION _seqsvr_mark_is_plain(name text CHARSET utf8mb4) RETURNS bool DETERMINISTIC
  RETURN name NOT REGEXP '[{\\\\]|[[:cntrl:]]|seqsvr_mark'//

DROP PROCEDURE IF EXISTS _seqsvr_mark_require//
CREATE PROCEDURE _seqsvr_mark_require(is_met bool, message text CHARSET utf8mb4) SQL SECURITY INVOKER
IF is_met IS NOT TRUE THEN
  SET message = LEFT(COALESCE(message, 'a name must not be NULL'), 128);
  SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = message;
END IF//

-- MySQL has no ADD IF NOT EXISTS. The column is invisible, because older files insert without a list.
SET @seqsvr_mark_statement = IF(
  EXISTS (SELECT 1 FROM information_schema.columns
    WHERE table_schema = DATABASE() AND table_name = 'seqsvr_mark_tables' AND column_name = 'counter_column'),
  'DO 0', 'ALTER TABLE seqsvr_mark_tables ADD counter_column varchar(130) INVISIBLE')//
CALL _seqsvr_mark_execute(@seqsvr_mark_statement)//

DELIMITER ;
SET sql_mode = @seqsvr_mark_mode;
