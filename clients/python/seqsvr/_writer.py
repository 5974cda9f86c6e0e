"""Writes a record: reserves its numbers, saves it, and settles."""

import asyncio
import time
from collections.abc import Callable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass

from . import _django
from ._attempt import WatchedWrite
from ._callbacks import finish
from ._commit import end_after_django, late_commit_error
from ._context import task_variable
from ._errors import (
    AbortedError,
    ArgumentError,
    ExpiredError,
    LateCommitError,
    LateError,
    RolledBack,
    SeqError,
    log,
)
from ._limiter import NEW_WAIT_MAX_S, REPEAT_WAIT_MAX_S, Limiter, Round
from ._scope import BaseScope, current_scope, scope_of
from ._ticket import Ticket, names_of
from ._transport.commands import Commands, Counter, plain
from ._visibility import VisibilityCheck

ROUNDS_MAX = 5
RESERVE_MIN_S = 0.05
"""A write that has waited for nearly its whole timeout still gets this long to reserve."""


@dataclass
class _Save:
    """One call of `save`. A task that it starts inherits this, and may outlive it."""

    is_running: bool = True


_current_save: ContextVar[_Save | None] = task_variable("seqsvr_save")


class Write:
    def __init__(
        self,
        commands: Commands,
        limiter: Limiter,
        check: VisibilityCheck | None,
        counters: Sequence[Counter],
        save: Callable[[list[int]], object],
        *,
        scope: BaseScope | None,
        independent: bool,
        repeatable: bool,
    ) -> None:
        if not isinstance(repeatable, bool):
            raise ArgumentError(f"repeatable must be True or False, got {repeatable!r}")
        self._commands = commands
        self._io = commands.io
        self._limiter = limiter
        self._kind, self._names = names_of(commands, counters)
        self._counters = counters
        self._check = check
        self._scope = scope_of(scope, independent=independent)
        self._save = save
        self._independent = independent
        self._repeatable = repeatable
        self._seqs: dict[str, int] = {}

    async def run(self) -> list[int]:
        if self._scope:
            with self._scope._watch() as watched:
                try:
                    return await self._run_in(self._scope, watched)
                finally:
                    watched.ticket = None  # A signal in __exit__ must not delay the rollback.
        await self._commands.migrate(self._counters)
        ticket = await self._round(self._names, is_repeat=False)
        return await (self._settle_or_repeat if self._repeatable else self._settle_once)(ticket)

    async def _settle_once(self, ticket: Ticket) -> list[int]:
        seqs = list(ticket.seqs)
        try:
            late = await _settle(ticket, independent=self._independent)
        except SeqError as error:
            if not error.retryable:
                raise
            # No owner has answered, and the writer's own clocks say that the record was late.
            raise late_commit_error("write", ticket.numbers(), seqs) from error
        if not late:
            return seqs
        if not self._independent and await self._io.in_django_thread(_django.is_in_transaction):
            raise LateError(f"the record of {late} was late: roll the transaction back")
        raise late_commit_error("write", ticket.numbers(late), seqs)

    async def _settle_or_repeat(self, ticket: Ticket) -> list[int]:
        late = await _settle(ticket, independent=self._independent)
        for _ in range(ROUNDS_MAX - 1):
            if not late:
                break
            self._commands.delays.note_late_record(late[0])
            try:
                ticket = await self._round(late, is_repeat=True)
                late = await _settle(ticket, independent=self._independent)
            except Exception as error:
                # RolledBack would deny the commit of the first round.
                raise LateError(f"the record of {late} was late, and then failed") from error
        if late:
            raise LateError(f"the record of {late} was late {ROUNDS_MAX} times")
        return [self._seqs[name] for name in self._names]

    async def _run_in(self, scope: BaseScope, watched: WatchedWrite) -> list[int]:
        """Saves once and without a permit, because the transaction may hold locks."""
        await self._commands.migrate(self._counters)
        scope._admit(len(set(self._names)))
        ticket = Ticket(self._commands, self._kind, self._names, self._check)
        await ticket.reserve()
        try:
            watched.announce(ticket)
            watched.check_allowed()
        except AbortedError:
            await self._io.shield(ticket.cancel())
            raise
        token = current_scope.set(scope)
        try:
            await self._save_under(ticket, Round())
            if ticket.has_expired():
                kind = ExpiredError if watched.attempts and scope._is_open else LateError
                raise kind(f"the record of {ticket.names} was late: roll the transaction back")
        except BaseException as error:
            scope._hold(ticket, error)
            raise
        finally:
            current_scope.reset(token)
        scope._hold(ticket)
        return list(ticket.seqs)

    async def _round(self, names: list[str], *, is_repeat: bool) -> Ticket:
        """Reserves and saves. The caller must settle the ticket."""
        commands, permit, outcome = self._commands, None, Round()
        if self._limiter.is_limiting and not await self._is_nested():
            end = time.monotonic() + commands.timeout_s
            limit_s = REPEAT_WAIT_MAX_S if is_repeat else min(NEW_WAIT_MAX_S, commands.timeout_s)
            permit = await self._limiter.acquire(self._io, limit_s, is_repeat=is_repeat)
            if not is_repeat:
                commands = commands.within(max(RESERVE_MIN_S, end - time.monotonic()))
        ticket = Ticket(commands, self._kind, names, self._check)
        try:
            try:
                await ticket.reserve()
                ticket.commands = self._commands
                await self._save_under(ticket, outcome)
            finally:
                self._limiter.release(permit, outcome)
        except RolledBack as error:
            if scope := current_scope.get():
                scope._claim_rollback(error)
            # After any other error the record may still be committed, so the ticket must expire.
            await self._io.shield(ticket.cancel())
            raise
        except Exception:
            # Once the time is over, a cancel only shows the owner that this writer is not dead.
            if 0 < outcome.lasts_s <= outcome.save_s:
                await ticket.cancel()
            raise
        return ticket

    async def _is_nested(self) -> bool:
        """A nested write must never wait, because it may hold locks that the others need."""
        save, scope = _current_save.get(), current_scope.get()
        if (save and save.is_running) or (scope and scope._is_open):
            return True
        return await self._io.in_django_thread(_django.is_in_transaction)

    async def _save_under(self, ticket: Ticket, outcome: Round) -> None:
        self._seqs.update(zip(ticket.names, ticket.seqs, strict=True))
        save, started_at = _Save(), time.monotonic()
        token = _current_save.set(save)
        try:
            result = self._save([self._seqs[name] for name in self._names])
            await finish(self._io.resolve, result, self._commands.timeout_s)
            outcome.has_succeeded = True
        finally:
            outcome.save_s, outcome.lasts_s = time.monotonic() - started_at, ticket.lasts_s
            save.is_running = False
            _current_save.reset(token)


class BaseReservation:
    """Holds what the blocking and the asyncio reservation have in common."""

    def __init__(self, ticket: Ticket) -> None:
        self._ticket = ticket
        self._is_cancelled = False
        self._is_committed = False

    @property
    def seq(self) -> int:
        """The number of the first counter."""
        return self._ticket.seqs[0]

    @property
    def seqs(self) -> list[int]:
        """The number of each counter, in the order in which they were given."""
        return list(self._ticket.seqs)

    @property
    def remaining_s(self) -> float:
        """The seconds that are left for the commit, or 0."""
        return max(0, self._ticket.lasts_s - self._ticket.elapsed_s())

    async def _settle(self, *, independent: bool) -> None:
        if self._is_cancelled:
            raise ArgumentError(f"a cancelled reservation must not be settled, got {self.seqs}")
        self._is_committed = True
        scope = scope_of(None, independent=independent)
        if scope and scope._is_open:
            scope._admit(len(self._ticket.names))
            scope._watch().announce(self._ticket)
            scope._hold(self._ticket)
        elif late := await _settle(self._ticket, independent=independent):
            raise LateError(f"the record of {late} was late")

    async def _cancel(self) -> None:
        if not self._is_committed:
            self._is_cancelled = True
            await self._ticket.commands.io.shield(self._ticket.cancel())


def unwrap_result(error: LateCommitError, counter: Counter) -> None:
    """Gives the error of a `write` its one number, unless the error came from its `save`."""
    if len(error.late) == 1:
        late_counter, seq = error.late[0]
        if late_counter == plain(counter) and error.result == [seq]:
            error.result = seq


async def reserve(
    commands: Commands, counters: Sequence[Counter], check: VisibilityCheck | None
) -> Ticket:
    ticket = Ticket(commands, *names_of(commands, counters), check)
    await commands.migrate(counters)
    await ticket.reserve()
    return ticket


async def _settle(ticket: Ticket, *, independent: bool) -> list[str]:
    """Settles now or after Django's commit, and returns the names that are known to be late."""
    io, elapsed_s = ticket.commands.io, ticket.elapsed_s()
    if independent or not await io.in_django_thread(_django.is_in_transaction):
        return await _settle_now(ticket, elapsed_s)
    if elapsed_s >= ticket.lasts_s:
        return ticket.names
    await io.in_django_thread(lambda: end_after_django([ticket]))
    return []


async def _settle_now(ticket: Ticket, elapsed_s: float) -> list[str]:
    """Settles even if the caller's task is cancelled."""
    io = ticket.commands.io
    if ticket.check:
        return await io.shield(_check_and_settle(ticket, ticket.check, elapsed_s))
    try:
        return await ticket.settle(elapsed_s)
    except asyncio.CancelledError:
        # A settle is safe to repeat, and a task to shield every one would cost as much as it does.
        io.spawn(_settle_unwatched(ticket, elapsed_s))
        raise


async def _settle_unwatched(ticket: Ticket, elapsed_s: float) -> None:
    try:
        await ticket.settle(elapsed_s)
    except SeqError as error:
        log.warning("the settle of a cancelled write failed, so readers wait: %s", error)


async def _check_and_settle(ticket: Ticket, check: VisibilityCheck, elapsed_s: float) -> list[str]:
    await check.verify(ticket.numbers())
    return await ticket.settle(elapsed_s)
