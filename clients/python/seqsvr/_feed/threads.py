"""Lets many waiting coroutines share a few threads, which exist only while they have work.

An event loop cannot do this under gevent, where every greenlet would find it running. An executor
keeps its idle threads, and rejects all tasks once the main thread has ended.
"""

import contextlib
import functools
import heapq
import itertools
import math
import os
import queue
import threading
import time
import types
from collections import deque
from collections.abc import Callable, Generator
from concurrent.futures import Future
from typing import Any

from .. import _django
from .._context import start_thread
from .._errors import log
from .._transport.io import Work
from .._waiting import Latch, add_waker, remove_waker

IDLE_MAX_S = 1
"""An idle thread ends after this long. PostgreSQL's DROP DATABASE waits 5 s for its connection."""

Report = Callable[[Any], None]
Parked = list[Work[None]]
"""Holds a waiting coroutine until its latch or its timer takes it out."""


class Scheduler:
    """Runs coroutines on one thread. They must never block, and may await only `wait`."""

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._ready: queue.SimpleQueue[Parked] = queue.SimpleQueue()
        self._timers: list[tuple[float, int, Parked]] = []
        self._live_timer_count = 0
        self._order = itertools.count()
        self._waiting: set[Work[None]] = set()
        self._is_running = False

    def spawn(self, work: Work[None]) -> None:
        """Raises RuntimeError if no thread can be started."""
        with self._lock:
            self._add(work)

    @types.coroutine
    def wait(self, latch: Latch[Any], limit_s: float, *others: Latch[Any]) -> Generator[Parked]:
        parked: Parked = []
        latches, wake = (latch, *others), lambda: self._ready.put(parked)
        if not add_waker(latches, wake):
            if limit_s < math.inf:
                timer = (time.monotonic() + limit_s, next(self._order), parked)
                heapq.heappush(self._timers, timer)
                self._live_timer_count += 1
            yield parked
            if limit_s < math.inf:
                self._end_timer()
        remove_waker(latches, wake)

    def _end_timer(self) -> None:
        """A heap cannot remove one entry, so ended timers go together once they are a majority."""
        self._live_timer_count -= 1
        if len(self._timers) > 2 * self._live_timer_count:
            self._timers = [timer for timer in self._timers if timer[2]]
            heapq.heapify(self._timers)

    def _add(self, work: Work[None]) -> None:
        if not self._is_running:
            _start_thread(self._run)
            self._is_running = True
        self._ready.put([work])

    def _run(self, pid: int) -> None:
        while (parked := self._take()) is not None and os.getpid() == pid:
            if parked:
                self._step(parked.pop())

    def _take(self) -> Parked | None:
        left_s = self._timers[0][0] - time.monotonic() if self._timers else math.inf
        if left_s <= 0:
            return heapq.heappop(self._timers)[2]
        try:
            return self._ready.get(timeout=min(left_s, IDLE_MAX_S))
        except queue.Empty:
            with self._lock:
                if self._waiting or not self._ready.empty():
                    return []
                self._is_running = False
                return None

    def _step(self, work: Work[None]) -> None:
        try:
            work.send(None).append(work)
            self._waiting.add(work)
        except Exception as end:
            self._waiting.discard(work)
            if not isinstance(end, StopIteration):
                log.exception("the background work of a feed failed")


class Threads:
    """Runs up to `count_max` calls at once. Each call ends as a request of Django does.

    While calls are queued, one thread is on its way to them, and wakes the next one. So a call that
    blocks delays no other, and a burst of short calls needs few switches between threads.
    """

    def __init__(self, count_max: float) -> None:
        self._lock = threading.Lock()
        self._calls: deque[Callable[[], None]] = deque()
        self._wakes: queue.SimpleQueue[None] = queue.SimpleQueue()
        self._count_max = count_max
        self._count = 0
        self._idle_count = 0
        self._arriving_count = 0  # These threads are about to take a call.

    def submit(self, call: Callable[[], object]) -> Future[object]:
        """Raises RuntimeError if no thread can be started."""
        future: Future[object] = Future()
        self.start(call, future.set_result, future.set_exception)
        return future

    def start(self, call: Callable[[], object], on_result: Report, on_error: Report) -> None:
        """Does `submit` without a Future, which costs more than a short call."""
        with self._lock:
            self._summon()
            self._calls.append(functools.partial(self._serve, call, on_result, on_error))

    def _summon(self) -> None:
        if self._arriving_count:
            return
        if self._idle_count:
            self._idle_count -= 1
            self._wakes.put(None)
        elif self._count < self._count_max:
            _start_thread(self._run)
            self._count += 1
        else:
            return
        self._arriving_count += 1

    def _run(self, pid: int) -> None:
        while os.getpid() == pid:
            if call := self._take():
                call()
            elif not self._is_woken():
                _django.close_connections()
                return

    def _take(self) -> Callable[[], None] | None:
        with self._lock:
            self._arriving_count -= 1
            if not self._calls:
                self._idle_count += 1
                return None
            if len(self._calls) > 1:
                with contextlib.suppress(RuntimeError):  # The calls then wait for a busy thread.
                    self._summon()
            return self._calls.popleft()

    def _is_woken(self) -> bool:
        while True:
            try:
                self._wakes.get(timeout=IDLE_MAX_S)
            except queue.Empty:
                with self._lock:
                    if self._idle_count:  # Otherwise a wake for this thread is in the queue.
                        self._idle_count -= 1
                        self._count -= 1
                        return False
            else:
                return True

    def _serve(self, call: Callable[[], object], on_result: Report, on_error: Report) -> None:
        try:
            finish = functools.partial(on_result, call())
        except BaseException as error:
            finish = functools.partial(on_error, error)
        _django.release_connections()
        with self._lock:  # The call that follows from this one needs no further thread.
            self._arriving_count += 1
        finish()


def call_on_new_thread(call: Callable[[], object]) -> object:
    """Waits for a call that finds no thread-local value of another, and leaves none behind.

    Only Django's connections are kept, because a new thread would defeat CONN_MAX_AGE.
    """
    future: Future[object] = Future()
    databases = _django.hand_over_connections()

    def serve(_pid: int) -> None:
        try:
            _django.adopt_connections(databases)
            try:
                result = call()
            finally:
                databases[:] = _django.hand_over_connections()
            future.set_result(result)
        except BaseException as error:
            future.set_exception(error)

    _start_thread(serve).join()
    _django.adopt_connections(databases)
    return future.result()


def _start_thread(run: Callable[[int], None]) -> threading.Thread:
    """Passes the process id, because the threads of gevent survive a fork and must then stop."""
    return start_thread("seqsvr-feed", run, os.getpid())
