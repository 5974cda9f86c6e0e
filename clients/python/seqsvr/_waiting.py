"""Lets threads wait for each other, even if a signal handler raises an exception in one of them.

Such an exception can come between any two calls. Semaphore, Condition and Future take their locks
in Python code, so it can leave them locked forever.
"""

import contextlib
import threading
from collections import deque
from collections.abc import Callable
from typing import Generic, TypeVar

import redis

T = TypeVar("T")
NO_SLOT = "all max_connections stayed in use"


class Latch(Generic[T]):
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


class Slots:
    """Lets `count` threads work at once, in order of arrival."""

    def __init__(self, count: int) -> None:
        self.count = count
        self._lock = threading.RLock()
        self._turns: deque[threading.Lock] = deque()  # The first `count` have a slot.

    @property
    def has_queue(self) -> bool:
        return len(self._turns) > self.count

    def run(self, work: Callable[[], T], wait_s: float) -> T:
        """Raises redis.TimeoutError if no slot becomes free within `wait_s`."""
        turn = threading.Lock()
        turn.acquire()
        try:
            has_slot = with_lock(self._lock, self._join, turn)
            if not has_slot and not turn.acquire(timeout=wait_s):
                raise redis.TimeoutError(NO_SLOT)
            return work()
        finally:
            try:
                with_lock(self._lock, self._leave, turn)
            except BaseException:
                with_lock(self._lock, self._leave, turn)
                raise

    def _join(self, turn: threading.Lock) -> bool:
        self._turns.append(turn)
        return not self.has_queue

    def _leave(self, turn: threading.Lock) -> None:
        """May be interrupted at any point, and then be repeated."""
        turns = self._turns
        if turn in turns:
            if turns.index(turn) < self.count < len(turns) and turns[self.count].locked():
                turns[self.count].release()
            turns.remove(turn)


def with_lock(lock: "threading.RLock", work: Callable[..., T], *args: object) -> T:
    """Releases the lock even in Python 3.14.0, which can raise between `with` and its block.

    The caller must not hold the lock yet.
    """
    try:
        with lock:
            return work(*args)
    except BaseException:
        with contextlib.suppress(RuntimeError):  # This thread no longer holds it.
            lock.release()
        raise
