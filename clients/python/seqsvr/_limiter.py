"""Limits how many writes run at once while the database is slow.

A late record is saved again, so without a limit an overloaded database gets ever more work.
"""

import math
import threading
import time
from collections import deque
from dataclasses import dataclass

from ._errors import TryAgainError
from ._transport.io import Io
from ._waiting import Latch

LATE_SCORE_MAX = 8
"""The limit begins once late rounds outnumber timely ones by this many."""
FIRST_LIMIT = 4
NEW_WAIT_MAX_S = 5
REPEAT_WAIT_MAX_S = 600
WAITING_MAX = 10_000
HANG_CHECK_EVERY_S = 5
_REFUSAL = "the database is slow, so writes are limited; nothing was reserved or stored"


@dataclass
class Round:
    """Describes one call of `save`. `lasts_s` is the time that it had, or 0 if it did not run."""

    save_s: float = 0
    lasts_s: float = 0
    has_succeeded: bool = False


@dataclass(eq=False)
class Window:
    """A period with one growing limit. A round's permit is the window that admitted it."""

    lasts_s: float
    admitted_at: float
    limit: int = FIRST_LIMIT
    running: int = 0
    fastest_s: float = math.inf


class Limiter:
    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._score = 0
        self._window: Window | None = None
        self._repeats: deque[Latch[Window | None]] = deque()
        self._fresh: deque[Latch[Window | None]] = deque()

    @property
    def is_limiting(self) -> bool:
        return self._window is not None

    async def acquire(self, io: Io, limit_s: float, *, is_repeat: bool) -> Window | None:
        """Waits for a permit, or raises RESOURCE_EXHAUSTED. Committed records go first."""
        queue = self._repeats if is_repeat else self._fresh
        turn: Latch[Window | None] = Latch()
        end = time.monotonic() + limit_s
        with self._lock:
            if not is_repeat and len(queue) >= WAITING_MAX:
                raise TryAgainError(_REFUSAL)
            queue.append(turn)
            self._admit()
        try:
            while not turn.is_set:
                left_s = end - time.monotonic()
                if left_s <= 0:
                    raise TryAgainError(_REFUSAL)
                await io.wait(turn, min(left_s, HANG_CHECK_EVERY_S))
                with self._lock:
                    self._admit()
        except BaseException:
            with self._lock:
                if not turn.is_set:
                    queue.remove(turn)
            if turn.is_set:
                self.release(turn.value, Round())
            raise
        return turn.value

    def release(self, permit: Window | None, outcome: Round) -> None:
        """Ends a round, also one that ran without a permit."""
        with self._lock:
            self._end_round(permit, outcome)

    def _end_round(self, permit: Window | None, outcome: Round) -> None:
        if permit:
            permit.running -= 1
        if outcome.lasts_s > 0:
            self._learn(outcome, is_current=permit is self._window)
        self._admit()

    def _learn(self, outcome: Round, *, is_current: bool) -> None:
        window = self._window
        if outcome.save_s >= outcome.lasts_s:
            self._score = min(LATE_SCORE_MAX, self._score + 1)
            if self._score == LATE_SCORE_MAX and is_current:
                self._window = Window(outcome.lasts_s, time.monotonic())
        elif outcome.has_succeeded:
            self._score = max(0, self._score - 1)
            if window and is_current:
                window.fastest_s = min(window.fastest_s, outcome.save_s)
                # The limit grows only while queueing takes little of the time to spare.
                if outcome.save_s < window.fastest_s + (outcome.lasts_s - window.fastest_s) / 4:
                    window.limit += 1
                if self._score == 0 and not self._repeats and not self._fresh:
                    self._window = None

    def _admit(self) -> None:
        window, now = self._window, time.monotonic()
        while queue := self._repeats or self._fresh:
            if window:
                if now - window.admitted_at >= window.lasts_s:
                    # Saves that hang must not keep the permits.
                    window = self._window = Window(window.lasts_s, now)
                if window.running >= window.limit:
                    return
                window.running += 1
                window.admitted_at = now
            queue[0].set(window)
            queue.popleft()
