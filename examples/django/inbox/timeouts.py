"""Limits each statement, because PgBouncer refuses a statement_timeout for the connection."""

from collections.abc import Callable
from typing import Any

from django.conf import settings
from django.db.backends.base.base import BaseDatabaseWrapper


def limit_statements(connection: BaseDatabaseWrapper, **signal: object) -> None:
    if run_limited not in connection.execute_wrappers:  # The signal comes at each use of the pool.
        connection.execute_wrappers.insert(0, run_limited)


def run_limited(
    execute: Callable[..., object], sql: str, params: object, many: bool, context: dict[str, Any]
) -> object:
    cursor = context["cursor"].cursor
    is_plain = str(sql).startswith(("SELECT", "INSERT", "UPDATE", "DELETE"))
    if many or not is_plain or hasattr(cursor, "name"):  # A cursor with a name takes one statement.
        return execute(sql, params, many, context)
    # The statements of one query share a transaction, so this costs no round trip.
    limit = f"SET LOCAL statement_timeout = '{settings.QUERY_TIMEOUT_S}s'"
    result = execute(f"{limit}; {sql}", params, many, context)
    cursor.nextset()
    return result
