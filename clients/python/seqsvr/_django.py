"""Settles reservations after Django's outermost commit. It never imports Django."""

import sys
import time
from typing import Any

from ._errors import LateError, SeqError, UsageError, log
from ._ticket import Ticket

OVERDUE_SETTLE_MAX_S = 0.05
"""The timeout of a commit's further settles once one of them has timed out or was refused."""

Database = Any


def is_in_transaction() -> bool:
    return any(_is_atomic(database) or _is_manual(database) for database in _databases())


def settle_after_commit(ticket: Ticket) -> None:
    """Settles once every open database has committed.

    After a rollback the ticket expires, because the record may have been committed elsewhere.
    """
    for database in _databases():
        if _is_manual(database):
            raise UsageError(
                f"the database {database.alias!r} must have autocommit on, because Django does not "
                "report a manual commit: use transaction.atomic(), or commit inside store"
            )
    hooks = [_CommitHook.of(database) for database in _databases() if _is_atomic(database)]
    for hook in hooks:
        hook.tickets[ticket] = hooks


def close_broken_connections() -> None:
    """Django does this between requests, so a reader's thread would never connect again."""
    for database in _databases():
        database.close_if_unusable_or_obsolete()


class _CommitHook:
    """Settles all tickets of one transaction."""

    def __init__(self, database: Database) -> None:
        self.tickets: dict[Ticket, list[_CommitHook]] = {}  # With the hooks of all their databases.
        self._database = database
        self._has_committed = False
        self._hooks: list[tuple[Any, ...]] = []
        self._entry: tuple[Any, ...] = ()

    @staticmethod
    def of(database: Database) -> "_CommitHook":
        hooks = database.run_on_commit
        if not hooks or not isinstance(hooks[0][1], _CommitHook):
            database.on_commit(_CommitHook(database))
            # Ours goes first, because a slow hook would make it late and a failing one skips it.
            # It belongs to no savepoint, because it also serves the writes outside this one.
            hooks.insert(0, (set(), *hooks.pop()[1:]))
        hook: _CommitHook = hooks[0][1]
        hook._hooks, hook._entry = hooks, hooks[0]
        return hook

    def __call__(self) -> None:
        self._has_committed = True
        committed: list[Ticket] = []
        late: list[str] = []
        for ticket, hooks in self.tickets.items():
            if all(hook._has_committed for hook in hooks):
                committed.append(ticket)
            elif ticket.elapsed_s() >= ticket.lasts_s and not any(it._is_open() for it in hooks):
                late += ticket.names  # Another database rolled back, but this may hold the record.
        late += _settle_all(committed)
        if late:
            self._raise_last(
                LateError(f"the transaction committed, but the record of {late} was late")
            )

    def _is_open(self) -> bool:
        return self._entry in self._database.run_on_commit

    def _raise_last(self, error: LateError) -> None:
        def report() -> None:
            raise error

        # The error comes last, so that the application's hooks run. That is impossible if the
        # rollback of a savepoint has replaced the list from which Django pops them.
        if self._entry in self._hooks:
            raise error
        self._hooks.append((set(), report, *self._entry[2:]))


def _settle_all(tickets: list[Ticket]) -> list[str]:
    """Returns the names that were late, or may have been."""
    late: list[str] = []
    is_overdue = False
    for ticket, elapsed_s in [(ticket, ticket.elapsed_s()) for ticket in tickets]:
        if is_overdue:
            ticket.commands = ticket.commands.within(OVERDUE_SETTLE_MAX_S)
        end = time.monotonic() + ticket.commands.timeout_s
        try:
            late += ticket.commands.io.run_in_hook(ticket.settle(elapsed_s))
        except SeqError as failure:
            late += ticket.names
            log.warning("the settle of %s failed: %s", ticket.names, failure)
        is_overdue = ticket.was_refused or time.monotonic() >= end
    return late


def _databases() -> list[Database]:
    """Returns the connections of this thread."""
    connections = getattr(sys.modules.get("django.db"), "connections", None)
    if connections is None or not sys.modules["django.conf"].settings.configured:
        return []
    if sys.modules["django"].VERSION < (4, 1):
        return list(connections.all())
    return list(connections.all(initialized_only=True))


def _is_atomic(database: Database) -> bool:
    # TestCase never commits, so no hook would run for the blocks inside its wrapper either.
    blocks = getattr(database, "atomic_blocks", [])
    is_test = any(getattr(block, "_from_testcase", False) for block in blocks)
    return database.in_atomic_block and not is_test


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
