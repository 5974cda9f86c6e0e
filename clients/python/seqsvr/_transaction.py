"""Runs a transaction of the application's database library inside a scope."""

import asyncio
import random
from collections.abc import Callable
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any, NamedTuple

from . import _django
from ._attempt import Attempt
from ._callbacks import check_callback
from ._cancellation import despite_cancellation
from ._errors import AbortedError, ExpiredError, LateCommitError, RolledBack, SeqError, UsageError
from ._scope import BaseScope, scope_of
from ._transport.blocking_io import run
from ._transport.commands import Commands

ROLLBACK_STATES = ("40001", "40P01")
"""With a serialization failure or a deadlock, the database says that it did not commit."""
CAUSES_MAX = 8
"""How many wrapped errors are searched for a SQLSTATE."""
MYSQL_DEADLOCK, MYSQL_SIGNAL = 1213, 1644
"""The drivers of MySQL report a number instead of a SQLSTATE."""
RUNS_MAX = 5
REPEAT_BACKOFF_S = 0.02


class Terms(NamedTuple):
    is_independent: bool
    has_mark: bool
    is_repeatable: bool
    can_await: bool


async def run_transaction(
    commands: Commands, begin: object, work: Callable[[Any], object], terms: Terms
) -> object:
    check_callback("work", work, can_await=terms.can_await)
    if not callable(begin) or isinstance(
        begin, AbstractContextManager | AbstractAsyncContextManager
    ):
        rule = "a function, such as Session.begin without the parentheses"
        raise UsageError(f"with work, begin must be {rule}, got {begin!r}")
    runs_max = RUNS_MAX if terms.is_repeatable and await _is_outermost(commands, terms) else 1
    count = 0
    while True:
        count += 1
        transaction = BaseTransaction(commands, begin(), terms._replace(is_repeatable=False))
        try:
            return await transaction._run_work(work)
        except Exception as error:
            may_pass = isinstance(error, ExpiredError) or _is_conflict(error)
            if count == runs_max or not (may_pass and transaction._is_rolled_back):
                raise
        finally:
            transaction._abort()
        await commands.io.sleep(random.uniform(0, REPEAT_BACKOFF_S * 2 ** (count - 1)))


async def _is_outermost(commands: Commands, terms: Terms) -> bool:
    if terms.is_independent:
        return True
    outer = scope_of(None, independent=False)
    is_nested = outer is not None and any(it._is_open for it in outer._chain)
    return not is_nested and not await commands.io.in_django_thread(_django.is_in_transaction)


class BaseTransaction(BaseScope):
    """Holds what the blocking and the asyncio transaction have in common."""

    _attempt: Attempt

    def __init__(self, commands: Commands, begin: object, terms: Terms) -> None:
        super().__init__(commands)
        if terms.is_repeatable:
            raise UsageError("a with block cannot be repeated: use transaction(begin, work)")
        self._is_async = terms.can_await and hasattr(type(begin), "__aenter__")
        if not self._is_async and not hasattr(type(begin), "__enter__"):
            rule = "a context manager such as Session.begin(), and async only in seqsvr.asyncio"
            raise UsageError(f"begin must be {rule}, got {begin!r}")
        if hasattr(type(begin), "begin") and hasattr(type(begin), "close"):
            # As a context manager, such a session or connection closes without a commit.
            raise UsageError(f"begin must be a transaction, such as its .begin(), got {begin!r}")
        self._can_await = terms.can_await
        self._manager: Any = begin
        self._attempt = Attempt(commands)
        self._is_independent = terms.is_independent
        self._has_mark = terms.has_mark
        self._is_rolled_back = False
        self._result: object = None
        self._session: object = None
        self._settle_error: SeqError | None = None

    async def _run_work(self, work: Callable[[Any], object]) -> object:
        session = await self._begin()
        try:
            self._result = await self._result_of(work(session))
        except BaseException as error:
            await self._end(error)
            raise
        await self._end(None)
        return self._result

    async def _begin(self) -> object:
        self._enter()
        manager = self._manager
        try:
            self._session = await manager.__aenter__() if self._is_async else manager.__enter__()
        except BaseException as error:
            await self._exit(error)
            raise
        try:
            if _is_savepoint(self._session) and not await self._is_surrounded():
                raise UsageError(
                    f"begin must commit, got the savepoint {self._session!r}: pass the outermost "
                    "transaction, or put client.scope() around that"
                )
        except BaseException as error:
            await self._end(error)
            raise
        return self._session

    async def _is_surrounded(self) -> bool:
        if self._is_independent:
            return False
        return len(self._chain) > 1 or await self._commands.io.in_django_thread(
            lambda: _django.is_in_transaction() or _django.is_in_test()
        )

    async def _end(self, raised: BaseException | None) -> None:
        """Commits or rolls back. It returns normally if the block's own error should go on."""
        work_error = raised if raised is not None else await self._prepare()
        ending = self._commit_or_roll_back(work_error)
        if self._can_await and isinstance(work_error, asyncio.CancelledError):
            ending = despite_cancellation(ending)
        error, self._is_rolled_back = await ending
        if self._attempt.has_ended:  # Django has committed, so `error` is that of a hook.
            self._is_rolled_back = False
            self._claim_rollback(error)
            if self._settle_error:
                raise self._settle_error from error or self._settle_error.__cause__
            if error is not None:
                raise error
            return None
        self._attempt.is_stopped, self._attempt.has_ended = error is not None, True
        if error is None:
            return await self._settle()
        self._claim_rollback(error)  # It proves nothing about the scopes that it will pass.
        await self._exit(RolledBack() if self._is_rolled_back else AbortedError())
        if isinstance(error, LateCommitError):
            # The error of an independent transaction would claim that this one has committed.
            raise AbortedError("another transaction inside this one committed late") from error
        if error is not raised:
            raise error

    async def _prepare(self) -> BaseException | None:
        """Returns the error with which the transaction must roll back, if any."""
        try:
            await self._attempt.await_writes()
            if flush := _flush_of(self._session):
                await self._commands.io.resolve(flush(), self._commands.timeout_s)
                await self._attempt.await_writes()
            if not self._can_await and (database := _django.committed_by(self._manager)):
                _django.call_first_at_commit(database, self._settle_at_commit)
        except BaseException as error:
            return error
        return None

    async def _settle(self) -> None:
        try:
            await self._exit(None, self._result)
        except LateCommitError:
            if not self._has_mark:
                raise

    def _settle_at_commit(self) -> None:
        self._attempt.has_ended = True
        try:
            run(self._settle())
        except SeqError as error:
            self._settle_error = error  # Raising it here would skip the application's hooks.

    async def _commit_or_roll_back(
        self, error: BaseException | None
    ) -> tuple[BaseException | None, bool]:
        """Returns the final error, and whether a rollback is certain after it."""
        if error is not None:
            try:
                await self._attempt.stop()
            except BaseException as interruption:
                error = interruption
        try:
            is_swallowed = await self._exit_manager(error)
        except BaseException as failure:
            return failure, _proves_rollback(failure, error)
        return error, not is_swallowed

    async def _exit_manager(self, error: BaseException | None) -> object:
        info = (None, None, None) if error is None else (type(error), error, error.__traceback__)
        manager = self._manager
        return await manager.__aexit__(*info) if self._is_async else manager.__exit__(*info)


def _is_savepoint(entered: object) -> bool:
    """Recognises the objects of psycopg and SQLAlchemy, without importing either."""
    packages = {it.__module__.partition(".")[0] for it in type(entered).__mro__}
    if "psycopg" in packages and getattr(entered, "savepoint_name", None):
        # An outermost transaction may have a name too, which only this private member reveals.
        return not getattr(entered, "_outer_transaction", False)
    if "sqlalchemy" in packages:
        # An AsyncConnection raises if it is asked for its `connection`, so the order matters.
        for name in None, "session", "connection":
            it = getattr(entered, name, None) if name else entered
            if it is not None and hasattr(it, "in_nested_transaction"):
                return bool(it.in_nested_transaction())
    return False


def _flush_of(session: object) -> Callable[[], object] | None:
    """A session's own `begin()` yields an object that only refers to the session."""
    owner = session if hasattr(session, "flush") else getattr(session, "session", None)
    flush = getattr(owner, "flush", None)
    return flush if callable(flush) else None


def _proves_rollback(error: BaseException, work_error: BaseException | None) -> bool:
    """An error that only wraps that of the work proves nothing: the ROLLBACK may have failed."""
    return error is work_error or isinstance(error, RolledBack) or _is_conflict(error, work_error)


def _is_conflict(error: BaseException, until: BaseException | None = None) -> bool:
    """Recognises a serialization failure, which the mark also reports, and a deadlock."""
    for _ in range(CAUSES_MAX):
        if any(getattr(error, name, None) in ROLLBACK_STATES for name in ("sqlstate", "pgcode")):
            return True
        match error.args:
            case (int(number), str(text)) if number == MYSQL_DEADLOCK or (
                number == MYSQL_SIGNAL and "a reader has passed" in text
            ):
                return True
        if error.__cause__ is None or error.__cause__ is until:
            break
        error = error.__cause__
    return False
