-- The mark as a trigger for MySQL and MariaDB. Run this file unchanged in your tables' database. See docs/mark.md.
-- No cursor is above its counter's mark, and every change commits above it. Running the file again keeps all marks.
-- A procedure cannot create a trigger, so protect and unprotect change nothing. They return the script to run.

-- A routine keeps the mode in which it was created. The templates below are strings in double quotes.
-- Functions return a binary collation, because MariaDB mixes no other with that of a driver's connection.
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

DROP PROCEDURE IF EXISTS _seqsvr_mark_protect//
CREATE PROCEDURE _seqsvr_mark_protect(
  feed text CHARSET utf8mb4, target text CHARSET utf8mb4, counter_column text CHARSET utf8mb4,
  seq_column text CHARSET utf8mb4, ignored_columns text CHARSET utf8mb4, is_for_driver bool
) SQL SECURITY INVOKER
BEGIN
  DECLARE counter_type, seq_type, marked_type, same, clearing, procedures, script longtext CHARSET utf8mb4;
  DECLARE marked_column text CHARSET utf8mb4 DEFAULT 'counter';
  DECLARE table_engine text;
  DECLARE has_snapshot_setting, has_several_primaries bool;
  DECLARE warning, upgrade_warning text CHARSET utf8mb4;
  SET target = _seqsvr_mark_table(target);
  SET table_engine = (SELECT COALESCE(engine, 'a view') FROM information_schema.tables
    WHERE table_schema = DATABASE() AND table_name = target);
  CALL _seqsvr_mark_require(feed COLLATE utf8mb4_bin REGEXP '^[a-z][a-z0-9_]{0,39}$',
    CONCAT('a feed name has up to 40 of a-z, 0-9 and _, and starts with a letter, got ', feed));
  CALL _seqsvr_mark_require(table_engine IS NOT NULL, CONCAT('table ', target, ' does not exist in ', DATABASE()));
  CALL _seqsvr_mark_require(table_engine = 'InnoDB', CONCAT('the table must use InnoDB, got ', table_engine));
  CALL _seqsvr_mark_require(@@innodb_flush_log_at_trx_commit NOT IN (0, 2),
    'innodb_flush_log_at_trx_commit must be 1, or a crash could lower a mark');
  CALL _seqsvr_mark_column(target, counter_column, counter_type);
  CALL _seqsvr_mark_column(target, seq_column, seq_type);
  CALL _seqsvr_mark_require(seq_type = 'decimal(20)', CONCAT('the number column must be an integer, got ', seq_type));
  CALL _seqsvr_mark_require(counter_type REGEXP '^(decimal[(]20[)]|varchar|varbinary|binary|uuid)',
    CONCAT('the counter column must be text, bytes, a uuid or an integer, got ', counter_type));
  CALL _seqsvr_mark_same(target, counter_column, seq_column, ignored_columns, same);
  IF EXISTS (SELECT 1 FROM information_schema.tables
      WHERE table_schema = DATABASE() AND table_name = CONCAT('seqsvr_marks_', feed)) THEN
    CALL _seqsvr_mark_column(CONCAT('seqsvr_marks_', feed), marked_column, marked_type);
    CALL _seqsvr_mark_require(marked_type = counter_type, _seqsvr_mark_conversion(feed, counter_type));
  END IF;
  CALL _seqsvr_mark_clearing(feed, target, clearing);
  CALL _seqsvr_mark_procedures(feed, counter_type, marked_type IS NULL, procedures, upgrade_warning);

  -- The marks have the column's type and collation, so two spellings share a mark exactly if they select the same rows.
  -- LOCK TABLES keeps writers out while a trigger is replaced.
  SET script = CONCAT("
    CREATE TABLE IF NOT EXISTS seqsvr_marks_{feed} (counter {type} PRIMARY KEY, mark bigint NOT NULL)
      ENGINE = InnoDB//",
      clearing, "
    DROP TRIGGER IF EXISTS {trigger}_insert//
    CREATE TRIGGER {trigger}_insert AFTER INSERT ON {table} FOR EACH ROW",
      REPLACE(_seqsvr_mark_check_template(), '{is_unchanged}', 'FALSE'), "//
    DROP TRIGGER IF EXISTS {trigger}_update//
    CREATE TRIGGER {trigger}_update AFTER UPDATE ON {table} FOR EACH ROW
    IF NEW.{counter} <> OLD.{counter} THEN
      SIGNAL SQLSTATE '23514' SET MESSAGE_TEXT =
        'a row cannot change its counter: leave a tombstone and insert a row (seqsvr_marks_{feed})';
    ELSEIF NOT ({same}) THEN", REPLACE(_seqsvr_mark_check_template(), '{is_unchanged}', 'NEW.{seq} = OLD.{seq}'), ";
    END IF//
    UNLOCK TABLES//
    INSERT IGNORE INTO seqsvr_mark_tables VALUES ('{feed}', {name})//", procedures);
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

  CALL _seqsvr_mark_inspect_server(has_snapshot_setting, has_several_primaries);
  -- MariaDB's snapshot isolation would fail a timely writer with 1020 if the mark had risen since its first read.
  SET script = REPLACE(script, '{latest}',
    IF(has_snapshot_setting, '/*M! SET STATEMENT innodb_snapshot_isolation = OFF FOR */', ''));
  IF has_several_primaries THEN
    SET warning = 'the mark does not cover several primaries: send all writes, raises and reads to one server';
  ELSE
    SELECT CONCAT('foreign key ', LEFT(MIN(constraint_name), 50),
        ' changes rows without a new number: use RESTRICT and write')
      INTO warning FROM information_schema.referential_constraints
      WHERE constraint_schema = DATABASE() AND table_name = target
        AND CONCAT(delete_rule, update_rule) REGEXP 'CASCADE|SET';
  END IF;
  -- The command-line client hides a warning of this call, so the script prints it too.
  SET warning = NULLIF(CONCAT_WS('. Also, ', upgrade_warning, warning), '');
  IF warning IS NOT NULL THEN SET script = CONCAT(script, "\n    SELECT ", QUOTE(warning), " AS warning//"); END IF;
  CALL _seqsvr_mark_output(feed, target, script, is_for_driver);
  SET warning = LEFT(warning, 128);
  IF warning IS NOT NULL THEN SIGNAL SQLSTATE '01000' SET MESSAGE_TEXT = warning; END IF;
END//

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
  feed text CHARSET utf8mb4, counter_type text CHARSET utf8mb4, is_new_feed bool,
  OUT script longtext CHARSET utf8mb4, OUT warning text CHARSET utf8mb4
) SQL SECURITY INVOKER
BEGIN
  DECLARE revision int DEFAULT 1;
  DECLARE place int DEFAULT 0;
  DECLARE name, verb, creation, grants longtext CHARSET utf8mb4;
  DECLARE is_current bool;
  SET script = '';
  REPEAT
    SET place = place + 1;
    SET name = CONCAT('seqsvr_mark_', ELT(place, 'raise_', 'try_raise_'), feed);
    SET creation = ELT(place, _seqsvr_mark_raise_template(), _seqsvr_mark_try_raise_template());
    SET creation = REPLACE(creation, '{comment}', CONCAT('{type}, revision ', revision));
    SELECT MAX(definer = CURRENT_USER() AND LOCATE(CONCAT(counter_type, ', revision '), routine_comment) = 1
        AND CAST(CONCAT('0', SUBSTRING_INDEX(routine_comment, ' ', -1)) AS UNSIGNED) >= revision)
      INTO is_current FROM information_schema.routines WHERE routine_schema = DATABASE() AND routine_name = name;
    SET verb = 'CREATE PROCEDURE IF NOT EXISTS ', grants = '';
    IF NOT is_current AND VERSION() LIKE '%MariaDB%' THEN
      SET verb = 'CREATE OR REPLACE PROCEDURE '; -- This is atomic, and keeps the grants.
    ELSEIF NOT is_current THEN
      CALL _seqsvr_mark_grants(name, grants);
      -- The unprotect of release 0.7.0 leaves a procedure behind, whose grants a new feed does not need.
      IF grants IS NULL AND NOT is_new_feed THEN
        SET warning = 'the old procedures stay: to replace them, this account needs SELECT on mysql.procs_priv';
      ELSE
        -- An account that may not grant fails at these grants, before it has dropped anything.
        SET script = CONCAT_WS('', script, grants, "\n    DROP PROCEDURE IF EXISTS ", name, "//");
      END IF;
    END IF;
    SET script = CONCAT_WS('', script, "\n    ", verb, name, creation, grants);
  UNTIL place = 2 END REPEAT;
END//

-- Returns the statements that repeat a procedure's grants, which MySQL drops with it, or NULL if they may not be read.
DROP PROCEDURE IF EXISTS _seqsvr_mark_grants//
CREATE PROCEDURE _seqsvr_mark_grants(name text CHARSET utf8mb4, OUT script longtext CHARSET utf8mb4)
  SQL SECURITY INVOKER
BEGIN
  DECLARE statement text CHARSET utf8mb4;
  DECLARE found_grants CURSOR FOR
    SELECT CONCAT('GRANT ', REPLACE(proc_priv, 'Grant', 'Grant Option'), ' ON PROCEDURE ', name,
        ' TO ', QUOTE(user), '@', QUOTE(CONVERT(host USING utf8mb4)))
      FROM mysql.procs_priv
      WHERE db = DATABASE() AND routine_name = name AND routine_type = 'PROCEDURE' AND proc_priv <> '';
  DECLARE EXIT HANDLER FOR NOT FOUND CLOSE found_grants;
  DECLARE EXIT HANDLER FOR 1142, 1143 SET script = NULL;
  SET script = '';
  OPEN found_grants;
  LOOP
    FETCH found_grants INTO statement;
    SET script = CONCAT(script, "\n    ", statement, "//");
  END LOOP;
END//

-- Reads variables that only some servers have. MariaDB skips comments that begin with a version of MySQL 8.
DROP PROCEDURE IF EXISTS _seqsvr_mark_inspect_server//
CREATE PROCEDURE _seqsvr_mark_inspect_server(OUT has_snapshot_setting bool, OUT has_several_primaries bool)
  SQL SECURITY INVOKER
  SELECT MAX(variable_name = 'innodb_snapshot_isolation'),
      MAX((variable_name, variable_value) IN (('wsrep_on', 'ON'), ('group_replication_single_primary_mode', 'OFF')))
    INTO has_snapshot_setting, has_several_primaries
    FROM /*M! information_schema.session_variables */ /*!80000 performance_schema.session_variables */ AS settings//

DROP PROCEDURE IF EXISTS _seqsvr_mark_unprotect//
CREATE PROCEDURE _seqsvr_mark_unprotect(feed_name text CHARSET utf8mb4, target text CHARSET utf8mb4, is_for_driver bool)
  SQL SECURITY INVOKER
BEGIN
  DECLARE drops text CHARSET utf8mb4;
  DECLARE has_other_tables bool;
  SET target = _seqsvr_mark_table(target);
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
  CALL _seqsvr_mark_require(
    drops IS NOT NULL OR EXISTS (SELECT 1 FROM seqsvr_mark_tables WHERE feed = feed_name AND name = target),
    CONCAT('feed ', feed_name, ' has no table ', target));
  SET has_other_tables = has_other_tables OR EXISTS (
    SELECT 1 FROM seqsvr_mark_tables JOIN information_schema.tables ON _seqsvr_mark_is_same_table(name, table_name)
      WHERE feed = feed_name AND name <> target AND table_schema = DATABASE());
  CALL _seqsvr_mark_output(feed_name, target, CONCAT_WS('', drops, IF(has_other_tables, "", "
    DROP PROCEDURE IF EXISTS seqsvr_mark_raise_{feed}//
    DROP PROCEDURE IF EXISTS seqsvr_mark_try_raise_{feed}//
    DROP TABLE IF EXISTS seqsvr_marks_{feed}//"), "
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
      DECLARE problem varchar(128);
      IF wanted IS NULL OR COALESCE(NEW.{seq}, 0) < 1 THEN
        SIGNAL SQLSTATE '23514' SET MESSAGE_TEXT =
          'a row needs a counter and a number of at least 1: store it with write (seqsvr_marks_{feed})';
      END IF;
      /* Only a row that exists can be locked. Without the alias, the SELECT inherits the write lock of the INSERT. */
      {latest} INSERT IGNORE INTO seqsvr_marks_{feed} VALUES (wanted, 0);
      {latest} SELECT mark INTO passed FROM seqsvr_marks_{feed} AS shared WHERE counter = wanted LOCK IN SHARE MODE;
      IF (NEW.{seq} > passed) IS NOT TRUE THEN
        SET problem = CONCAT('a reader has passed this number: ',
          IF({is_unchanged}, 'retry a late edit, renumber a backfill', '{advice}'),
          ' (seqsvr_marks_{feed})');
        SIGNAL SQLSTATE '40001' SET MESSAGE_TEXT = problem;
      END IF;
    END"//

-- Returns the raise of one counter, from its parameters on.
DROP FUNCTION IF EXISTS _seqsvr_mark_raise_template//
CREATE FUNCTION _seqsvr_mark_raise_template()
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC RETURN "(given {argument_type}, up_to bigint)
    COMMENT '{comment}'
    BEGIN
      /* A parameter of this type would be converted in the caller's sql_mode, which may cut it silently. */
      DECLARE wanted {type} DEFAULT given;
      DECLARE passed bigint;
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
        SELECT MAX(mark) INTO passed FROM seqsvr_marks_{feed} WHERE counter = wanted;
        IF passed IS NULL OR passed < up_to THEN
          INSERT INTO seqsvr_marks_{feed} VALUES (wanted, up_to) ON DUPLICATE KEY UPDATE mark = GREATEST(mark, up_to);
        END IF;
        COMMIT;
        SET innodb_lock_wait_timeout = old_timeout;
      END;
    END//"//

-- Returns the raise of a batch, which skips counters with an open writer. It takes 1 to 1,000 pairs of id and upTo,
-- as in [["ada","12"],[{"hex":"00ff"},"7"]], and returns the lower of upTo and the committed mark for each, as in 12,3.
-- A single entry can wait for writers, for 1 to 60,000 ms, which are rounded up to seconds: [["ada","12",500]].
DROP FUNCTION IF EXISTS _seqsvr_mark_try_raise_template//
CREATE FUNCTION _seqsvr_mark_try_raise_template()
  RETURNS text CHARSET utf8mb4 COLLATE utf8mb4_bin DETERMINISTIC RETURN "(batch longtext CHARSET utf8mb4)
    COMMENT '{comment}'
    BEGIN
      DECLARE entry_count int DEFAULT IF(JSON_VALID(batch) AND JSON_TYPE(batch) = 'ARRAY', JSON_LENGTH(batch), 0);
      DECLARE wait_ms text CHARSET utf8mb4 DEFAULT JSON_EXTRACT(batch, '$[0][2]');
      DECLARE wanted {type};
      DECLARE up_to, passed bigint;
      DECLARE marks, problem text CHARSET utf8mb4;
      DECLARE attempt_count int DEFAULT 0;
      DECLARE is_busy bool;
      DECLARE old_timeout bigint DEFAULT @@innodb_lock_wait_timeout;
      DECLARE entries CURSOR FOR
        SELECT pair FROM JSON_TABLE(batch, '$[*]' COLUMNS (place FOR ORDINALITY, pair json PATH '$')) AS listed
        ORDER BY place;
      IF entry_count NOT BETWEEN 1 AND 1000 THEN
        SET problem = CONCAT_WS(' ', 'a batch must be an array of 1 to 1000 entries, got', LEFT(batch, 60));
        SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = problem;
      ELSEIF wait_ms NOT REGEXP '^[1-9][0-9]{0,4}$' OR wait_ms > 60000 THEN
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
        /* An INSERT cannot skip a lock on its gap. If one fails, a second attempt raises only the existing marks. */
        REPEAT
          SET attempt_count = attempt_count + 1, is_busy = FALSE;
          OPEN entries;
          BEGIN
            DECLARE EXIT HANDLER FOR NOT FOUND COMMIT;
            /* These are a conflict with a snapshot, a lock timeout and a deadlock. */
            DECLARE EXIT HANDLER FOR 1020, 1205, 1213 BEGIN ROLLBACK; SET is_busy = TRUE; END;
            raising: LOOP
              {fetch_entry};
              SELECT MAX(mark) INTO passed FROM seqsvr_marks_{feed} WHERE counter = wanted;
              IF COALESCE(passed, 0) >= up_to THEN ITERATE raising; END IF;
              IF wait_ms IS NOT NULL THEN
                INSERT INTO seqsvr_marks_{feed} VALUES (wanted, up_to)
                  ON DUPLICATE KEY UPDATE mark = GREATEST(mark, up_to);
              ELSEIF passed IS NOT NULL THEN
                SELECT MAX(mark) INTO passed FROM seqsvr_marks_{feed} WHERE counter = wanted FOR UPDATE SKIP LOCKED;
                IF passed < up_to THEN UPDATE seqsvr_marks_{feed} SET mark = up_to WHERE counter = wanted; END IF;
              ELSEIF attempt_count = 1 THEN
                /* Only MariaDB runs the next line. The shortest timeout of MySQL is one second. */
                /*M! SET STATEMENT innodb_lock_wait_timeout = 0 FOR */
                INSERT INTO seqsvr_marks_{feed} VALUES (wanted, up_to)
                  ON DUPLICATE KEY UPDATE mark = GREATEST(mark, up_to);
              END IF;
            END LOOP;
          END;
          CLOSE entries;
          SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
          START TRANSACTION;
        UNTIL NOT is_busy OR wait_ms IS NOT NULL OR attempt_count = 2 END REPEAT;

        /* The answer is read AFTER the commit or the rollback, so it has only committed marks. */
        OPEN entries;
        BEGIN
          DECLARE EXIT HANDLER FOR NOT FOUND COMMIT;
          LOOP
            {fetch_entry};
            SELECT MAX(mark) INTO passed FROM seqsvr_marks_{feed} WHERE counter = wanted;
            SET marks = CONCAT_WS(',', marks, LEAST(up_to, COALESCE(passed, 0)));
          END LOOP;
        END;
        SET innodb_lock_wait_timeout = old_timeout;
      END;
      SELECT marks;
    END//"//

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
  RETURN name REGEXP '^seqsvr_mark_[0-9a-f]{16}_(insert|update)$'
    AND LOCATE(CONCAT(' seqsvr_marks_', feed, ' '), body) > 0//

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

DROP PROCEDURE IF EXISTS _seqsvr_mark_require//
CREATE PROCEDURE _seqsvr_mark_require(is_met bool, message text CHARSET utf8mb4) SQL SECURITY INVOKER
IF is_met IS NOT TRUE THEN
  SET message = LEFT(COALESCE(message, 'a name must not be NULL'), 128);
  SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = message;
END IF//

DELIMITER ;
SET sql_mode = @seqsvr_mark_mode;
