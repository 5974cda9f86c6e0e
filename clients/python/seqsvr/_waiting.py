"""Lets threads wait for each other, even if a signal handler raises an exception in one of them.

Such an exception can come between any two calls. Semaphore, Condition and Future take their locks
in Python code, so it can leave them locked forever.
"""

import threading
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from typing import Any


class Latch[T]:
    """A value that is set once. `Io.wait` waits for it."""

    value: T

    def __init__(self) -> None:
        self.is_set = False
        self.wakers: set[Callable[[], object]] = set()
        """A waiter adds itself BEFORE it checks `is_set`. It may be woken more than once."""

    def set(self, value: T) -> None:
        self.value, self.is_set = value, True
        for wake in self.wakers.copy():
            wake()


def add_waker(latches: Sequence[Latch[Any]], wake: Callable[[], object]) -> bool:
    """Returns whether one of the latches is already set."""
    is_set = False
    for latch in latches:
        latch.wakers.add(wake)
        is_set |= latch.is_set
    return is_set


def remove_waker(latches: Sequence[Latch[Any]], wake: Callable[[], object]) -> None:
    for latch in latches:
        latch.wakers.discard(wake)


class Slots:
    """Lets `count` callers work at once, in order of arrival."""

    def __init__(self, count: int) -> None:
        self.count = count
        self._lock = threading.RLock()
        self._turns: deque[Latch[None]] = deque()  # The first `count` have a slot.

    @property
    def is_idle(self) -> bool:
        return not self._turns

    async def run[T](
        self, work: Callable[[], Awaitable[T]], wait: Callable[[Latch[None]], Awaitable[None]]
    ) -> T:
        """Calls `wait` if no slot is free. If that returns early, the work runs without a slot."""
        turn: Latch[None] = Latch()
        try:
            with self._lock:
                self._turns.append(turn)
                has_slot = len(self._turns) <= self.count
            if not has_slot:
                await wait(turn)
            return await work()
        finally:
            try:
                with self._lock:
                    self._leave(turn)
            except BaseException:
                with self._lock:
                    self._leave(turn)
                raise

    def _leave(self, turn: Latch[None]) -> None:
        """May be interrupted at any point, and then be repeated."""
        turns = self._turns
        if turn in turns:
            if self.count < len(turns) and turns.index(turn) < self.count:
                turns[self.count].set(None)
            turns.remove(turn)
