"""What a counter's owner tells a feed, in a reply or in a message."""

import time
from collections.abc import Iterable
from typing import NamedTuple


class RecentRange(NamedTuple):
    """Numbers whose records may still appear, even at or below the stable number."""

    first: int
    last: int
    """Inclusive."""
    ends_at: float
    """The time on the monotonic clock at which they are no longer recent."""


class Answer(NamedTuple):
    up_to: int
    """The stable number, or the cursor of the question if that is higher."""
    latest: int
    """The counter's highest number."""
    recent: list[RecentRange] | None
    """In order. It is None if the node has only said that nothing is above the cursor."""
    arrived_at: float

    def named_now(self) -> list[RecentRange]:
        """Returns the ranges that have not ended."""
        now = time.monotonic()
        return [it for it in self.recent or () if it.ends_at > now]


def parse_answer(up_to: int, latest: int, ranges: Iterable[Iterable[str | bytes]]) -> Answer:
    """Call it AFTER the arrival, from which the milliseconds of each range count."""
    now = time.monotonic()
    recent = [
        RecentRange(int(first), int(last), now + int(ms) / 1000) for first, last, ms in ranges
    ]
    return Answer(up_to, latest, recent, now)
