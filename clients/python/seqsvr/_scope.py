"""Holds the reservations of a transaction until the application says that it has ended."""

import threading
from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

from . import _django
from ._attempt import Attempt, WatchedWrite
from ._callbacks import value_of
from ._commit import end_after_django, end_all
from ._context import drop_inherited, task_variable
from ._errors import RolledBack, TryAgainError, UsageError, log
from ._ticket import Ticket
from ._transport.commands import Commands

RESERVATIONS_MAX = 10_000
"""Counts each counter of each write, including those of nested scopes."""

current_scope: ContextVar[BaseScope | None] = task_variable("seqsvr_scope")


class BaseScope:
    """Holds what the blocking and the asyncio scope have in common. Safe for many threads."""

    def __init__(self, commands: Commands) -> None:
        self._commands = commands
        self._lock = threading.RLock()  # An interrupted write may leave it to the same thread.
        self._chain: list[BaseScope] = []  # This scope, then those that were open around it.
        self._previous: BaseScope | None = None
        self._attempt: Attempt | None = None  # Only a transaction has one.
        self._is_independent = False
        self._is_open = False
        self._has_failed = False
        self._count = 0
        self._tickets: list[Ticket] = []
        self._doubtful: list[Ticket] = []  # Their save failed, so only a rollback frees them.
        self._rollbacks: list[RolledBack] = []  # A save or an inner scope raised these first.

    def _check_unused(self) -> None:
        if self._chain:
            raise UsageError("a scope must be entered only once: make one for each transaction")

    def _enter(self) -> None:
        self._check_unused()
        self._previous = _callers_scope()
        outer = None if self._is_independent else self._previous
        around = [it for it in outer._chain if it._is_open] if outer else []
        self._chain, self._is_open = [self, *around], True
        self._lock = self._chain[-1]._lock
        current_scope.set(self)

    async def _run(self, work: Callable[[Any], object]) -> object:
        self._enter()
        try:
            result = await self._result_of(work(self))
        except BaseException as error:
            await self._exit(error)
            raise
        await self._exit(None, result)
        return result

    async def _result_of(self, result: object) -> object:
        resolve, limit_s = self._commands.io.resolve, self._commands.timeout_s
        while (value := await value_of(resolve, result, limit_s)) is not result:
            result = value
        return result

    def _watch(self) -> WatchedWrite:
        return WatchedWrite([it._attempt for it in self._chain if it._attempt])

    def _admit(self, count: int) -> None:
        with self._lock:
            scopes = [it for it in self._chain if it._is_open]
            if scopes and (total := scopes[-1]._count + count) > RESERVATIONS_MAX:
                raise TryAgainError(
                    f"a scope must hold at most {RESERVATIONS_MAX} reservations, got {total}"
                )
            for scope in scopes:
                scope._count += count

    def _hold(self, ticket: Ticket, error: BaseException | None = None) -> None:
        """Takes a ticket whose `save` has returned, or has raised `error`."""
        with self._lock:
            if self._is_open:
                ticket.is_rolled_back = self._claim_rollback(error)
                is_certain = error is None or ticket.is_rolled_back
                (self._tickets if is_certain else self._doubtful).append(ticket)
                return
        log.warning(
            "the write of %a outlived its scope, so readers wait for the write timeout: "
            "give background work its own scope, or pass independent=True",
            ticket.names,
        )

    async def _exit(self, error: BaseException | None, result: object = None) -> None:
        # FastAPI ends a synchronous dependency in another context, where a token would be invalid.
        if current_scope.get() is self:
            current_scope.set(self._previous)
        self._previous = None
        with self._lock:
            tickets = self._close(error)
        if not tickets:
            return
        io = self._commands.io
        if not self._is_independent and await io.in_django_thread(_django.is_in_transaction):
            await io.in_django_thread(lambda: end_after_django(tickets, result))
        else:
            await io.shield(end_all(io.run_on, tickets, result))

    def _abort(self) -> None:
        """Ends the scope if the exception of a signal handler has kept `_exit` from doing so."""
        if current_scope.get() is self:
            current_scope.set(self._previous)
        if self._is_open:
            self._has_failed, self._is_open = True, False
            if self._attempt:
                self._attempt.is_stopped = True

    def _close(self, error: BaseException | None) -> list[Ticket]:
        """Returns the tickets to end now. The others pass to an outer scope, or expire."""
        self._is_open, self._has_failed = False, error is not None
        tickets = self._tickets
        if self._claim_rollback(error):
            tickets += self._doubtful
            for ticket in tickets:
                ticket.is_rolled_back = True
        elif isinstance(error, RolledBack):
            tickets = [ticket for ticket in tickets if ticket.is_rolled_back]
        elif error is not None:
            return []  # The commit may still land.
        for outer in self._chain[1:]:
            if outer._is_open:
                outer._tickets += tickets
            if outer._is_open or outer._has_failed:
                return []
        return tickets

    def _claim_rollback(self, error: BaseException | None) -> bool:
        """A RolledBack proves something only about the save or scope that first raised it."""
        if not isinstance(error, RolledBack) or error in self._rollbacks:
            return False
        for scope in self._chain:
            if scope._is_open:
                scope._rollbacks.append(error)
        return True


def scope_of(scope: BaseScope | None, *, independent: bool) -> BaseScope | None:
    """Returns the scope that a write with these options belongs to."""
    callers = _callers_scope()
    if scope is None:
        return None if independent else callers
    if not isinstance(scope, BaseScope) or not scope._chain:
        raise UsageError(f"scope must be an entered transaction or scope, got {scope!r}")
    if independent:
        raise UsageError("a write must not have both scope and independent")
    return scope


def _callers_scope() -> BaseScope | None:
    """A pool's thread outlives the scope in which it was started, and may run event loops later."""
    drop_inherited()
    return current_scope.get()
