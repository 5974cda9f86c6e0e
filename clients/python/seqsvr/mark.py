"""Installs the mark from a migration, or when an application starts.

A connection is Django's `schema_editor.connection`, Alembic's `op.get_bind()` or another
`Connection` of SQLAlchemy, or a blocking connection of psycopg, PyMySQL or mysqlclient.
"""

import json
import re
from collections.abc import Iterable, Mapping
from importlib.resources import files
from typing import Any

__all__ = ["protect", "unprotect"]

# The library imports no driver, so it cannot name their classes.
type _Connection = Any

# The Node client takes the same locks. The key is "seqsvr" in ASCII.
_POSTGRESQL_LOCK = "PERFORM pg_advisory_xact_lock(126879532283506)"
_MYSQL_LOCK = "LEFT(CONCAT('seqsvr_mark.', DATABASE()), 64)"
_LOCK_WAIT_S = 600
# The keys are Django's vendors, SQLAlchemy's dialects and the drivers' packages.
_DIALECTS = {
    **dict.fromkeys(("postgresql", "psycopg", "psycopg2"), "postgresql"),
    **dict.fromkeys(("mysql", "mariadb", "pymysql", "MySQLdb"), "mysql"),
}


def protect(
    connection: _Connection,
    *,
    feed: str,
    table: str,
    counter: str,
    seq: str = "seq",
    ignored: Iterable[str] = (),
) -> None:
    """Installs or upgrades the mark, and protects one table.

    `table` is the exact name, which can follow its schema and a dot. `counter` is the column with
    the feed's id, and `seq` the column with the number. Devices never receive the `ignored`
    columns, which can therefore change without a new number.

    Repeating it keeps the marks, and concurrent calls take turns. On PostgreSQL, it joins the
    connection's transaction, so commit that. On MySQL it commits, as any change of the schema
    does, and raises `TimeoutError` after 10 minutes behind another call.
    """
    names = list(ignored)
    if isinstance(ignored, str) or any("," in name for name in names):
        raise ValueError(f"ignored must be a list of names without commas, got {ignored!r}")
    dialect = _dialect_of(connection)
    installation = json.loads((files("seqsvr") / f"mark-{dialect}.json").read_bytes())
    _change(connection, installation, "protect", feed, table, counter, seq, ",".join(names))


def unprotect(connection: _Connection, *, feed: str, table: str) -> None:
    """Removes a table's triggers, and with a feed's last table its marks and procedures."""
    _change(connection, [], "unprotect", feed, table)


def _change(
    connection: _Connection,
    installation: list[str],
    procedure: str,
    feed: str,
    table: str,
    *columns: str,
) -> None:
    dialect = _dialect_of(connection)
    # PostgreSQL parses the table's name as SQL, and would turn `Message` into `message`.
    if dialect == "postgresql" and not table.startswith('"'):
        table = ".".join(map(_identifier_of, table.split(".")))
    arguments = ", ".join(_literal_of(dialect, text) for text in (feed, table, *columns))
    if dialect == "mysql":
        _change_mysql(connection, installation, f"seqsvr_mark_{procedure}_statements({arguments})")
        return
    # ONE statement is atomic on any connection, and holds its lock until the transaction ends.
    statements = _POSTGRESQL_LOCK, *installation, f"CALL seqsvr_mark.{procedure}({arguments})"
    _run(connection, f"DO $seqsvr_mark$ BEGIN\n{';\n'.join(statements)};\nEND $seqsvr_mark$")


def _change_mysql(connection: _Connection, installation: list[str], call: str) -> None:
    """A procedure cannot create triggers, so `call` returns the statements that do."""
    if _run(connection, f"SELECT GET_LOCK({_MYSQL_LOCK}, {_LOCK_WAIT_S})") != [1]:
        raise TimeoutError(f"another session has held the mark's lock for {_LOCK_WAIT_S} s")
    try:
        for sql in "SET @seqsvr_mark_mode = @@sql_mode", *installation:
            _run(connection, sql)
        for sql in _run(connection, f"CALL {call}"):
            _run(connection, sql)
    finally:
        # A script that fails leaves its table locks and its SQL mode on the connection.
        _run(connection, "UNLOCK TABLES")
        _run(connection, "SET sql_mode = @seqsvr_mark_mode")
        _run(connection, f"DO RELEASE_LOCK({_MYSQL_LOCK})")


def _dialect_of(connection: _Connection) -> str:
    if hasattr(connection, "exec_driver_sql"):
        names = [connection.dialect.name]
    elif hasattr(connection, "vendor"):
        names = [connection.vendor]
    else:
        names = [base.__module__.partition(".")[0] for base in type(connection).__mro__]
    for name in names:
        if name in _DIALECTS:
            return _DIALECTS[name]
    rule = "a connection to PostgreSQL or MySQL, and no engine or pool"
    raise TypeError(f"the mark needs {rule}, got one of {names[0]}")


def _run(connection: _Connection, sql: str) -> list[Any]:
    """Runs a statement without parameters, so that `%` stays text. Returns its first column."""
    if hasattr(connection, "exec_driver_sql"):
        with connection.exec_driver_sql(sql, execution_options={"no_parameters": True}) as result:
            return list(result.scalars()) if result.returns_rows else []
    with connection.cursor() as cursor:
        cursor.execute(sql)
        rows = cursor.fetchall() if cursor.description else ()
        return [next(iter(row.values() if isinstance(row, Mapping) else row)) for row in rows]


def _identifier_of(name: str) -> str:
    return name if re.fullmatch("[a-z_][a-z0-9_]*", name) else '"' + name.replace('"', '""') + '"'


def _literal_of(dialect: str, text: str) -> str:
    """Unusual text is written in hexadecimal, which no SQL mode or enclosing quote can change."""
    if re.fullmatch(r'[\w.,"]*', text, re.ASCII):
        return f"'{text}'"
    if dialect == "mysql":
        return f"_utf8mb4 x'{text.encode().hex()}'"
    return "E'" + "".join(f"\\x{byte:02x}" for byte in text.encode()) + "'"
