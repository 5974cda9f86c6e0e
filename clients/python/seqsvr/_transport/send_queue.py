"""Decides which commands of an event loop get a connection, and which share one. It does no I/O."""

import asyncio
from collections import OrderedDict
from dataclasses import dataclass
from typing import NamedTuple

from .connections import readers_share
from .io import Reply, Words

PIPELINE_COMMANDS_MAX = 16
"""Longer pipelines gain little, and their replies would make each turn of the loop long."""


class Lane(NamedTuple):
    """Groups the commands that wait together. A pipeline has commands of only one lane."""

    is_reader: bool
    is_resend: bool
    """A resend goes alone. Its owner may be down, which would delay all replies behind its own."""


@dataclass(eq=False, slots=True)
class Waiting:
    words: Words
    end: float
    outcome: asyncio.Future[Reply]
    """Gets the reply or the error as its result. It is cancelled if the caller leaves."""

    def finish(self, outcome: Reply) -> None:
        if not self.outcome.done():
            self.outcome.set_result(outcome)


class SendQueue:
    """A command waits only while it may use no connection, and at most until its own deadline.

    The lanes then take turns, so that neither readers nor writers starve.
    """

    def __init__(self, count: int) -> None:
        self._free_count = count
        self._free_for_readers = readers_share(count)
        self._lanes: OrderedDict[Lane, OrderedDict[Waiting, None]] = OrderedDict()

    def try_use(self, lane: Lane) -> bool:
        """Counts a connection for a lane, if one is free. `end_use` must follow."""
        if not self._free_count or (lane.is_reader and not self._free_for_readers):
            return False
        self._free_count -= 1
        self._free_for_readers -= lane.is_reader
        return True

    def end_use(self, lane: Lane) -> None:
        self._free_count += 1
        self._free_for_readers += lane.is_reader

    def add(self, lane: Lane, command: Waiting) -> None:
        if lane not in self._lanes:
            self._lanes[lane] = OrderedDict()
        self._lanes[lane][command] = None

    def withdraw(self, lane: Lane, command: Waiting) -> bool:
        """Returns whether the command was still waiting. It is then never sent."""
        if is_waiting := command in self._lanes[lane]:
            del self._lanes[lane][command]
        return is_waiting

    def take(self) -> tuple[Lane, list[Waiting]] | None:
        """Returns the next pipeline that may use a connection. `end_use` must follow."""
        for lane, waiting in self._lanes.items():
            if waiting and self.try_use(lane):
                self._lanes.move_to_end(lane)
                count = 1 if lane.is_resend else min(len(waiting), PIPELINE_COMMANDS_MAX)
                return lane, [waiting.popitem(last=False)[0] for _ in range(count)]
        return None
