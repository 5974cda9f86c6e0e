"""Notices a feed whose rows got their numbers from another counter than the one that it follows."""

import math
import time

from .._errors import SeqError
from .._transport.commands import Counter, kind_of

SAMPLE_EVERY_S = 60
"""How often a feed reads for an idle poll, although the owner says that there is nothing new."""
FOLLOW_IDLE_AFTER_S = 1
"""How long a new follow must have had no news before it counts as an idle poll."""


class CounterCheck:
    def __init__(self) -> None:
        self._sample_at = -math.inf

    @property
    def is_due(self) -> bool:
        return time.monotonic() >= self._sample_at

    def take_sample(self) -> bool:
        """Tells whether this idle poll must read, so that rows above their counter are seen."""
        if is_due := self.is_due:
            self._sample_at = time.monotonic() + SAMPLE_EVERY_S
        return is_due


def row_above_error(id: object, counter: Counter, *, seq: int, latest: int) -> SeqError:
    """It blames no argument, because the device has done nothing wrong."""
    error = SeqError(
        f"the feed of {id!a} read a row with the number {seq}, but the counter of "
        f"{kind_of(counter)} {counter!a} stands at {latest}: give the feed the writers' counter, "
        "or advance this one to the highest number of its rows"
    )
    error.code = "UNAVAILABLE"
    return error
