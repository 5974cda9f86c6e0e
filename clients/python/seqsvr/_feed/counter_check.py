"""Asks the owners of a feed's counters, and notices rows whose numbers came from elsewhere."""

import math
import time
from collections.abc import Callable

from .._errors import ResponseError, SeqError, log
from .._transport.commands import Commands, Counter, kind_of, name_of, stable_of
from .._transport.io import Reply

SAMPLE_EVERY_S = 60
"""How often a feed reads for an idle poll, although the owner says that there is nothing new."""
CONFIRM_EVERY_S = 1
"""How often a feed asks the owner about a row, and how long that row may wait for the answer."""
EARLY_AGAIN_AFTER_S = 60
"""How long a feed does without EARLY after a server has refused or ignored it."""


class CounterCheck:
    def __init__(self, commands: Commands, check_open: Callable[[], None]) -> None:
        self._commands = commands
        self._check_open = check_open
        self._sample_at = self._confirm_at = self._early_at = -math.inf

    async def ask(self, counter: Counter, after: int) -> tuple[int, int | None]:
        """Returns what `Commands.stable` does, and the highest number if the server tells it."""
        if time.monotonic() < self._early_at:
            return await self._commands.stable(counter, after), None
        try:
            stable, latest = await self._ask_early(self._commands, counter, after)
        except ResponseError as error:
            if error.retryable:
                raise
            stable, latest = await self._commands.stable(counter, after), None
        if latest is None:
            self._early_at = time.monotonic() + EARLY_AGAIN_AFTER_S
        return stable, latest

    def take_sample(self) -> bool:
        """Tells whether this idle poll must read, so that rows above their counter are seen."""
        if is_due := time.monotonic() >= self._sample_at:
            self._sample_at = time.monotonic() + SAMPLE_EVERY_S
        return is_due

    def take_confirmation(self) -> bool:
        """Tells whether the caller may `confirm` a row."""
        if is_due := time.monotonic() >= max(self._confirm_at, self._early_at):
            self._confirm_at = time.monotonic() + CONFIRM_EVERY_S
        return is_due

    async def confirm(self, id: object, counter: Counter, seq: int) -> None:
        """Warns if a row is above its counter. Call it AFTER the read, as the row may be new."""
        try:
            _, latest = await self._ask_early(self._commands.within(CONFIRM_EVERY_S), counter, 0)
        except SeqError as error:
            return log.debug("a row of %r is delivered unchecked: %s", id, error)
        if latest is not None and latest < seq:
            log.warning(
                f"the feed of {id!r} read a row with the number {seq}, but the counter of "
                f"{kind_of(counter)} {counter!r} stands at {latest}, so devices will miss rows: "
                "give the feed the writers' counter, or advance this one"
            )

    async def _ask_early(
        self, commands: Commands, counter: Counter, after: int
    ) -> tuple[int, int | None]:
        """No owner holds the token 0, so only a counter that stands at `after` gives no row."""

        async def attempt(left_s: float, is_resend: bool) -> Reply:
            self._check_open()
            words = ("SEQ.STABLE", "EARLY", kind_of(counter), name_of(counter), after, 0)
            return await commands.request(words, limit_s=left_s, is_resend=is_resend)

        if not (rows := await commands.retry(attempt)):
            return after, after
        return stable_of(rows, after), int(rows[0][2]) if len(rows[0]) > 2 else None
