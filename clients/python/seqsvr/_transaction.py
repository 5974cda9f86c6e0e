"""Runs a transaction of the application's database library inside a scope."""

from collections.abc import Callable
from typing import Any

from ._attempt import Attempt
from ._commands import Commands
from ._errors import AbortedError, LateCommitError, RolledBack, UsageError
from ._scope import BaseScope

ROLLBACK_STATES = ("40001", "40P01")
"""With a serialization failure or a deadlock, the database says that it did not commit."""
CAUSES_MAX = 8
"""How many wrapped errors are searched for a SQLSTATE."""


class BaseTransaction(BaseScope):
    """Holds what the blocking and the asyncio transaction have in common."""

    _attempt: Attempt

    def __init__(
        self, commands: Commands, begin: object, *, independent: bool, can_await: bool
    ) -> None:
        super().__init__(commands)
        self._is_async = can_await and hasattr(type(begin), "__aenter__")
        if not self._is_async and not hasattr(type(begin), "__enter__"):
            rule = "a context manager such as Session.begin(), and async only in seqsvr.asyncio"
            raise UsageError(f"begin must be {rule}, got {begin!r}")
        if hasattr(type(begin), "begin") and hasattr(type(begin), "close"):
            # As a context manager, such a session or connection closes without a commit.
            raise UsageError(f"begin must be a transaction, such as its .begin(), got {begin!r}")
        self._manager: Any = begin
        self._attempt = Attempt(commands)
        self._is_independent = independent
        self._session: object = None

    async def _begin(self) -> object:
        self._enter()
        manager = self._manager
        try:
            self._session = await manager.__aenter__() if self._is_async else manager.__enter__()
        except BaseException as error:
            await self._exit(error)
            raise
        return self._session

    async def _end(self, raised: BaseException | None) -> None:
        """Commits or rolls back. It returns normally if the block's own error should go on."""
        work_error = await self._prepare(raised)
        error = work_error
        try:
            is_swallowed = await self._exit_manager(work_error)
            is_rolled_back = not is_swallowed
        except BaseException as failure:
            error, is_rolled_back = failure, _proves_rollback(failure, work_error)
        self._attempt.is_stopped, self._attempt.has_ended = error is not None, True
        if error is None:
            return await self._exit(None)
        self._claim_rollback(error)  # It proves nothing about the scopes that it will pass.
        await self._exit(RolledBack() if is_rolled_back else AbortedError())
        if isinstance(error, LateCommitError):
            # The error of an independent transaction would claim that this one has committed.
            raise AbortedError("another transaction inside this one committed late") from error
        if error is not raised:
            raise error

    async def _prepare(self, error: BaseException | None) -> BaseException | None:
        """Returns the error with which the transaction must roll back, if any."""
        if error is None:
            try:
                await self._attempt.await_writes()
                if flush := _flush_of(self._session):
                    await self._commands.io.resolve(flush(), self._commands.timeout_s)
                    await self._attempt.await_writes()
                return None
            except BaseException as failure:
                error = failure
        try:
            await self._attempt.stop()
        except BaseException as interruption:
            return interruption
        return error

    async def _exit_manager(self, error: BaseException | None) -> object:
        info = (None, None, None) if error is None else (type(error), error, error.__traceback__)
        manager = self._manager
        return await manager.__aexit__(*info) if self._is_async else manager.__exit__(*info)


def _flush_of(session: object) -> Callable[[], object] | None:
    """A session's own `begin()` yields an object that only refers to the session."""
    owner = session if hasattr(session, "flush") else getattr(session, "session", None)
    flush = getattr(owner, "flush", None)
    return flush if callable(flush) else None


def _proves_rollback(error: BaseException, work_error: BaseException | None) -> bool:
    """An error that only wraps that of the work proves nothing: the ROLLBACK may have failed."""
    if error is work_error or isinstance(error, RolledBack):
        return True
    for _ in range(CAUSES_MAX):
        if any(getattr(error, name, None) in ROLLBACK_STATES for name in ("sqlstate", "pgcode")):
            return True
        if error.__cause__ is None or error.__cause__ is work_error:
            break
        error = error.__cause__
    return False
