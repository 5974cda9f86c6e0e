"""Ends the tickets of a transaction after its commit, for scopes and for Django alike."""

import time
from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from . import _django
from ._errors import LateCommitError, SeqError, log
from ._ticket import Ticket
from ._transport.blocking_io import BlockingIo, run
from ._transport.io import Io, Work
from ._visibility import Number

OVERDUE_SETTLE_MAX_S = 0.05
"""The timeout of a commit's further settles once one of them has timed out or was refused."""

RunOn = Callable[[Io, Work[Any]], Awaitable[Any]]


async def end_all(
    run_on: RunOn, tickets: Sequence[Ticket], result: object, late: Sequence[Number] = ()
) -> None:
    """Raises NotVisibleError BEFORE the first settle, and LateCommitError AFTER the last."""
    committed = {ticket: ticket.elapsed_s() for ticket in tickets if not ticket.is_rolled_back}
    for check in {ticket.check for ticket in committed if ticket.check}:
        numbers = [it for ticket in committed if ticket.check is check for it in ticket.numbers()]
        await run_on(check.io, check.verify(numbers))
    late, is_overdue = list(late), False
    for ticket in tickets:
        if is_overdue:
            ticket.commands = ticket.commands.within(OVERDUE_SETTLE_MAX_S)
        io, end = ticket.commands.io, time.monotonic() + ticket.commands.timeout_s
        try:
            if ticket.is_rolled_back:
                await run_on(io, ticket.cancel())
            else:
                late += ticket.numbers(await run_on(io, ticket.settle(committed[ticket])))
        except SeqError as failure:
            late += ticket.numbers()
            log.warning("the settle of %a failed: %s", ticket.names, failure)
        is_overdue = ticket.was_refused or time.monotonic() >= end
    if late:
        raise late_commit_error("transaction", late, result)


def late_commit_error(what: str, late: Sequence[Number], result: object) -> LateCommitError:
    text = f"the {what} committed, but the record of {late} was late"
    error = LateCommitError(f"{text}: renumber it, and do not repeat the {what}")
    error.late, error.result = late, result
    return error


def end_after_django(tickets: Sequence[Ticket], result: object = None) -> None:
    """Ends the tickets once every open database of this thread has committed.

    After a rollback they expire, because their records may have been committed elsewhere.
    """
    hooks = [_TicketHook.of(database) for database in _django.atomic_databases()]
    for hook in hooks:
        hook.tickets.update(dict.fromkeys(tickets, hooks))
        if result is not None:
            hook.result = result


class _TicketHook(_django.CommitHook):
    def __init__(self, database: _django.Database) -> None:
        super().__init__(database)
        self.tickets: dict[Ticket, list[_TicketHook]] = {}  # With the hooks of all their databases.
        self.result: object = None
        self._has_committed = False

    def __call__(self) -> None:
        self._has_committed = True
        committed: list[Ticket] = []
        late: list[Number] = []
        for ticket, hooks in self.tickets.items():
            if all(hook._has_committed for hook in hooks):
                committed.append(ticket)
            elif ticket.has_expired() and not any(hook.is_open() for hook in hooks):
                # Another database rolled back, but this one may hold the record.
                late += [] if ticket.is_rolled_back else ticket.numbers()
        try:
            run(end_all(BlockingIo.run_on, committed, self.result, late))
        except SeqError as error:
            self.raise_last(error)
