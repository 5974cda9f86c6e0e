"""Watches the writes of a transaction, so that it neither commits late nor leaves one behind."""

import time
from collections.abc import Sequence
from typing import Self

from ._errors import AbortedError, DeadlineError, ExpiredError
from ._ticket import Ticket
from ._transport.commands import Commands

COMMIT_SHARE = 0.1
"""The part of a number's time that must be left for the COMMIT."""
POLL_S = 0.002
"""The awaited writes may run in any thread or event loop, so a transaction polls for their end."""


class Attempt:
    """Needs no lock: a write announces its save BEFORE it checks `is_stopped`."""

    def __init__(self, commands: Commands) -> None:
        self._commands = commands
        self.running: set[WatchedWrite] = set()
        self.tickets: list[Ticket] = []
        self.write_error: BaseException | None = None
        self.is_stopped = False
        self.has_ended = False

    async def await_writes(self) -> None:
        """Raises the error of a write that was still running, or ExpiredError."""
        self.write_error = None
        end = time.monotonic() + self._commands.timeout_s
        await self._commands.io.sleep(0)  # A task that was just created begins its write.
        while True:
            # A nested transaction awaits its own writes, which may need the locks of this one.
            awaited = [write for write in self.running.copy() if write.attempts[0] is self]
            self._check()
            if not awaited:
                return
            if not self.tickets and time.monotonic() > end:
                raise DeadlineError(f"a write got no number within {self._commands.timeout_s} s")
            await self._commands.io.sleep(POLL_S)

    async def stop(self) -> None:
        """Refuses every further save, and waits for running ones until their numbers expire."""
        self.is_stopped = True
        while any(it.ticket and not it.ticket.has_expired() for it in self.running.copy()):
            await self._commands.io.sleep(POLL_S)

    def _check(self) -> None:
        if self.write_error is not None:
            if isinstance(self.write_error, Exception):
                raise self.write_error
            # The cancellation of another task must not look like that of the caller.
            raise AbortedError("a write of the transaction was cancelled") from self.write_error
        for ticket in self.tickets:
            if ticket.elapsed_s() >= (1 - COMMIT_SHARE) * ticket.lasts_s:
                raise ExpiredError(
                    f"a record of {ticket.names} must be committed within {ticket.lasts_s} s, "
                    "and too little of that time is left: repeat the transaction"
                )


class WatchedWrite:
    """Reports the steps of one write to the attempts around it, innermost first."""

    def __init__(self, attempts: Sequence[Attempt]) -> None:
        self.attempts = attempts
        self.ticket: Ticket | None = None

    def __enter__(self) -> Self:
        self.check_allowed()
        for attempt in self.attempts:
            attempt.running.add(self)
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        if error is not None and self.attempts and self.attempts[0].write_error is None:
            self.attempts[0].write_error = error
        for attempt in self.attempts:
            attempt.running.discard(self)

    def announce(self, ticket: Ticket) -> None:
        self.ticket = ticket
        for attempt in self.attempts:
            if not attempt.has_ended:
                attempt.tickets.append(ticket)

    def check_allowed(self) -> None:
        if any(attempt.is_stopped for attempt in self.attempts):
            self.ticket = None
            raise AbortedError(
                "nothing was stored, because the transaction of this write has failed: "
                "pass independent=True for work that commits by itself"
            )
