"""Notices a feed whose rows got their numbers from another counter than the one that it follows."""

import math
import time

from .._errors import SeqError, log
from .._transport.commands import Counter, kind_of
from .owners import Owners

SAMPLE_EVERY_S = 60
"""How often a feed reads for an idle poll, although the owner says that there is nothing new."""
FOLLOW_IDLE_AFTER_S = 1
"""How long a new follow must have had no news before it counts as an idle poll."""
CONFIRM_EVERY_S = 1
"""How often a feed asks the owner about a row, and how long that row may wait for the answer."""


class CounterCheck:
    def __init__(self, owners: Owners) -> None:
        self._owners = owners
        self._sample_at = self._confirm_at = -math.inf

    def take_sample(self) -> bool:
        """Tells whether this idle poll must read, so that rows above their counter are seen."""
        if is_due := time.monotonic() >= self._sample_at:
            self._sample_at = time.monotonic() + SAMPLE_EVERY_S
        return is_due

    def take_confirmation(self) -> bool:
        """Tells whether the caller may `confirm` a row."""
        if is_due := time.monotonic() >= self._confirm_at:
            self._confirm_at = time.monotonic() + CONFIRM_EVERY_S
        return is_due

    async def confirm(self, id: object, counter: Counter, seq: int) -> None:
        """Warns if a row is above its counter. Call it AFTER the read, as the row may be new."""
        try:
            latest = await self._owners.ask_latest(counter, CONFIRM_EVERY_S)
        except SeqError as error:
            return log.debug("a row of %r is delivered unchecked: %s", id, error)
        if latest < seq:
            log.warning(
                f"the feed of {id!r} read a row with the number {seq}, but the counter of "
                f"{kind_of(counter)} {counter!r} stands at {latest}, so devices will miss rows: "
                "give the feed the writers' counter, or advance this one"
            )
