"""Limits how many reads of a feed run at once, across threads and event loops."""

import threading
from collections import OrderedDict
from itertools import islice

from ._errors import TryAgainError
from ._waiting import Latch, with_lock

REQUESTS_MAX = 100_000
"""Further reads, and further raises, of one feed are rejected."""


class Turns:
    """A read first needs a place in its key's share, so one key leaves room for the others."""

    def __init__(self, concurrency: int) -> None:
        self._concurrency = concurrency
        self._lock = threading.RLock()
        self._turns: set[Latch[None]] = set()
        self._by_key: dict[str, OrderedDict[Latch[None], None]] = {}
        self._line: OrderedDict[Latch[None], None] = OrderedDict()

    def join(self, key: str, turn: Latch[None]) -> None:
        """Sets `turn` when the read may start."""
        with_lock(self._lock, self._join, key, turn)

    def leave(self, key: str, turn: Latch[None]) -> None:
        """Must follow every `join`, also one that has failed or whose turn has not come."""
        try:
            with_lock(self._lock, self._leave, key, turn)
        except BaseException:  # The exception of a signal handler must not cost a place.
            with_lock(self._lock, self._leave, key, turn)
            raise

    def _join(self, key: str, turn: Latch[None]) -> None:
        if len(self._turns) >= REQUESTS_MAX:
            raise TryAgainError(f"{REQUESTS_MAX} requests already wait for read")
        self._turns.add(turn)
        self._by_key.setdefault(key, OrderedDict())[turn] = None
        self._admit(key)

    def _leave(self, key: str, turn: Latch[None]) -> None:
        self._turns.discard(turn)
        self._line.pop(turn, None)
        if key in self._by_key:
            self._by_key[key].pop(turn, None)
            self._admit(key)
            if not self._by_key[key]:
                del self._by_key[key]

    def _admit(self, key: str) -> None:
        for turn in islice(self._by_key[key], (self._concurrency + 1) // 2):
            self._line.setdefault(turn)
        for turn in islice(self._line, self._concurrency):
            if not turn.is_set:
                turn.set(None)
