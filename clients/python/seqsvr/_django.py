"""Finds Django's open transactions, and hooks into their commit. It never imports Django.

It reads undocumented members of a connection, so pyproject.toml names the supported versions.
"""

import sys
from typing import Any, Self

from ._errors import UsageError, log

Database = Any


def is_in_transaction() -> bool:
    return any(_is_atomic(database) or _is_manual(database) for database in _databases())


def is_in_test() -> bool:
    return any(_is_test(database) for database in _databases())


def atomic_databases() -> list[Database]:
    """Returns the databases whose commit is due. Raises UsageError for a manual transaction."""
    for database in _databases():
        if _is_manual(database):
            raise UsageError(
                f"the database {database.alias!r} must have autocommit on, because Django does not "
                "report a manual commit: use transaction.atomic(), or commit inside store"
            )
    return [database for database in _databases() if _is_atomic(database)]


def committed_by(block: object) -> Database:
    """Returns the database of an entered `atomic()` that is the outermost block, or else None."""
    module = sys.modules.get("django.db.transaction")
    if module is None or not isinstance(block, module.Atomic):
        return None
    if type(block).__exit__ is not module.Atomic.__exit__:
        return None  # The subclass may commit another transaction after that of Django.
    database = module.get_connection(block.using)
    return None if database.savepoint_ids else database


def close_broken_connections() -> None:
    """Django does this between requests, so a reader's thread would never connect again."""
    for database in _databases():
        database.close_if_unusable_or_obsolete()


def release_connections() -> None:
    """Closes broken connections, and follows CONN_MAX_AGE and pools, as after a request."""
    for database in _databases():
        try:
            if not database.in_atomic_block:
                database.close_if_unusable_or_obsolete()
        except Exception:
            log.exception("the connection to the database %r could not be closed", database.alias)


async def release_async_connections() -> None:
    """The async ORM keeps its connections in the thread of sync_to_async."""
    if "django.db" in sys.modules:
        try:
            await sys.modules["asgiref.sync"].sync_to_async(release_connections)()
        except RuntimeError as error:  # A task can outlive its request, and with it that thread.
            log.debug("Django has no connections to release: %s", error)


def close_connections() -> None:
    """Must end a thread of ours, which would otherwise keep its connections from their pool."""
    for database in _databases():
        database.close()


def hand_over_connections() -> list[Database]:
    """Returns the connections of this thread without a snapshot, for `adopt_connections`."""
    for database in _databases():
        if not database.allow_thread_sharing:
            database.inc_thread_sharing()
        if _is_manual(database):
            database.close()
    return _databases()


def adopt_connections(databases: list[Database]) -> None:
    """Their former thread must wait, or end."""
    for database in databases:
        sys.modules["django.db"].connections[database.alias] = database


def call_first_at_commit(database: Database, hook: object) -> None:
    """Ours goes first, because a slow hook would make it late and a failing one skips it."""
    database.on_commit(hook)
    # It belongs to no savepoint, because it also serves the writes outside the current one.
    database.run_on_commit.insert(0, (set(), *database.run_on_commit.pop()[1:]))


class CommitHook:
    """Django calls a subclass's instance after the outermost commit of one transaction."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._hooks: list[tuple[Any, ...]] = []
        self._entry: tuple[Any, ...] = ()

    @classmethod
    def of(cls, database: Database) -> Self:
        hooks = database.run_on_commit
        if not hooks or not isinstance(hooks[0][1], cls):
            call_first_at_commit(database, cls(database))
        hook: Self = hooks[0][1]
        hook._hooks, hook._entry = hooks, hooks[0]
        return hook

    def is_open(self) -> bool:
        return self._entry in self._database.run_on_commit

    def raise_last(self, error: Exception) -> None:
        def report() -> None:
            raise error

        # The error comes last, so that the application's hooks run. That is impossible if the
        # rollback of a savepoint has replaced the list from which Django pops them.
        if self._entry in self._hooks:
            raise error
        self._hooks.append((set(), report, *self._entry[2:]))


def _databases() -> list[Database]:
    """Returns the connections of this thread."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is None or not sys.modules["django.conf"].settings.configured:
        return []
    return list(connections.all(initialized_only=True))


def _is_atomic(database: Database) -> bool:
    # TestCase never commits, so no hook would run for the blocks inside its wrapper either.
    return database.in_atomic_block and not _is_test(database)


def _is_test(database: Database) -> bool:
    return any(getattr(block, "_from_testcase", False) for block in database.atomic_blocks)


def _is_manual(database: Database) -> bool:
    """Tells whether autocommit is off and a transaction may be open."""
    if database.in_atomic_block:
        return _is_atomic(database) and not database.commit_on_exit
    if database.connection is None or database.autocommit:
        return False
    if database.vendor == "postgresql":
        return bool(database.connection.info.transaction_status)
    # With a driver that does not tell, the only sign is whether commit() has been called at all.
    has_committed = database.run_commit_hooks_on_set_autocommit_on
    return bool(getattr(database.connection, "in_transaction", not has_committed))
