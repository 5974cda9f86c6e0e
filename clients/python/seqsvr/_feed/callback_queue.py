"""Limits how many reads of a feed run at once, across threads and event loops."""

import math
import threading
import time
from collections import OrderedDict
from collections.abc import Collection
from itertools import islice

from .._errors import TryAgainError
from .._waiting import Latch
from .runtime import Wait

REQUESTS_MAX = 100_000
"""Further reads, and further raises, of one feed are rejected."""
ABANDONED_MAX = 100
"""How many calls may run on after their timeout, unless ABANDONED_PER_SLOT allows more."""
ABANDONED_PER_SLOT = 10

Claim = Latch[float]
"""A read's claim to a slot. It is set when the read may start, to when it loses that slot."""


class CallbackQueue:
    """Each running read has a slot. The limit for each key is half of them.

    A read on its caller's thread has no timer, so the reads that wait take away overdue slots.
    """

    def __init__(self, concurrency: int, timeout_s: float) -> None:
        self._concurrency = concurrency
        self._timeout_s = timeout_s
        self._lock = threading.RLock()
        self._claims: set[Claim] = set()
        self._by_key: dict[str, OrderedDict[Claim, None]] = {}
        self._line: OrderedDict[Claim, str] = OrderedDict()
        self._abandoned = Abandoned("read", concurrency)

    async def take(self, key: str, claim: Claim, wait: Wait) -> float:
        """Returns the seconds waited once the read may start, or raises RESOURCE_EXHAUSTED."""
        queued_at = time.monotonic()
        end = queued_at + self._timeout_s
        with self._lock:
            self._join(key, claim)
        while not claim.is_set:
            with self._lock:
                overdue_at = self._abandon_overdue()
            if not claim.is_set and time.monotonic() >= end:
                raise TryAgainError(f"read could not start within {self._timeout_s} s")
            await wait(claim, min(end, overdue_at) - time.monotonic())
        return time.monotonic() - queued_at

    def leave(self, key: str, claim: Claim) -> None:
        """Must follow every `take`, also one that has failed."""
        try:
            with self._lock:
                self._leave(key, claim)
        except BaseException:  # The exception of a signal handler must not cost a slot.
            with self._lock:
                self._leave(key, claim)
            raise

    def _join(self, key: str, claim: Claim) -> None:
        if len(self._claims) >= REQUESTS_MAX:
            raise TryAgainError(f"{REQUESTS_MAX} requests already wait for read")
        self._abandon_overdue()
        self._abandoned.check_room(key)
        self._claims.add(claim)
        self._by_key.setdefault(key, OrderedDict())[claim] = None
        self._admit(key)

    def _abandon_overdue(self) -> float:
        """Returns when the next read will be overdue. The oldest one is the first in line."""
        while (oldest := next(iter(self._line), None)) and oldest.is_set:
            if oldest.value > time.monotonic():
                return oldest.value
            key = self._line[oldest]
            self._leave(key, oldest)
            self._abandoned.calls[oldest] = [key]
        return math.inf

    def _leave(self, key: str, claim: Claim) -> None:
        self._abandoned.calls.pop(claim, None)
        self._claims.discard(claim)
        self._line.pop(claim, None)
        if key in self._by_key:
            self._by_key[key].pop(claim, None)
            self._admit(key)
            if not self._by_key[key]:
                del self._by_key[key]

    def _admit(self, key: str) -> None:
        for claim in islice(self._by_key[key], (self._concurrency + 1) // 2):
            self._line.setdefault(claim, key)
        for claim in islice(self._line, self._concurrency):
            if not claim.is_set:
                claim.set(time.monotonic() + self._timeout_s)


class Abandoned:
    """Holds the keys of each call that has timed out and not returned. One key gets half."""

    def __init__(self, name: str, concurrency: int) -> None:
        self.calls: dict[object, Collection[str]] = {}
        self._name = name
        self._count_max = max(ABANDONED_MAX, ABANDONED_PER_SLOT * concurrency)

    def check_room(self, key: str) -> None:
        if (count := len(self.calls)) < self._count_max / 2:
            return
        own_count = sum(key in keys for keys in self.calls.copy().values())
        if count >= self._count_max or own_count >= self._count_max / 2:
            raise TryAgainError(f"{count} calls of {self._name} have timed out and not returned")
