"""Calls the readers of the blocking client on a pool of threads."""

import atexit
import os
import queue
import threading
import time
import weakref
from collections.abc import Callable
from dataclasses import dataclass
from typing import Self

from . import _django
from ._callbacks import check_callback, finish, resolve_blocking
from ._client import Client
from ._context import start_thread
from ._errors import ArgumentError, ClosedError, SeqError, UsageError, log
from ._subscriptions import Range, Subscriber, Subscriptions
from ._transport.blocking_io import run
from ._transport.commands import Commands, Counter
from ._transport.io import PerProcess

FUTURE_WAIT_MAX_S = 60
"""A read whose future takes longer has failed, and is repeated."""
EXIT_WAIT_MAX_S = 10
"""How long the end of the process waits for the running reads of a follower."""


@dataclass(eq=False)
class Reader:
    """One device's place in one counter. `Follower.add` makes it."""

    counter: Counter
    cursor: int
    read: Callable[[Range], object]
    on_error: Callable[[Exception], object]
    early: bool


class Follower:
    """Follows any number of counters on one connection of its own, through any outage.

    `read` and `on_error` run on up to `workers` threads, one call at a time for each reader.
    They do not run in the context of the caller that has added the reader.
    A follower may be made before a fork. Each reader runs in the process that added it.
    """

    def __init__(self, client: Client, *, workers: int = 8) -> None:
        if not isinstance(client, Client):
            raise UsageError(f"a Follower must get a blocking seqsvr.Client, got {client!r}")
        if workers < 1:
            raise ArgumentError(f"workers must be at least 1, got {workers}")
        self._pools = PerProcess(lambda: _ReaderPool(client._commands, workers))

    def add(
        self,
        counter: Counter,
        cursor: int,
        read: Callable[[Range], object],
        *,
        early: bool = False,
        on_error: Callable[[Exception], object] = log.error,
    ) -> Reader:
        """Calls `read` with adjacent ranges from `cursor` on. A new device starts at 0.

        If `read` raises, its range comes again within a second. With `early`, it is also called
        whenever a record was committed behind one that is still being written.

        A reader that cannot continue is removed, and `on_error` gets a SeqError: CursorAheadError,
        a ValueError for an invalid counter or cursor, a TypeError if `read` returned a coroutine or
        generator, the error of a refused token, UNAVAILABLE at a wrong cluster, or CLOSED after
        `close` and in a forked child.
        Raises TypeError for an async or generator function, and RuntimeError if no thread starts.
        """
        check_callback("read", read)
        check_callback("on_error", on_error)
        reader = Reader(counter, cursor, read, on_error, early)
        self._pools.get().add(reader)
        return reader

    def remove(self, reader: Reader) -> None:
        """Ends a reader. A `read` that is running still finishes."""
        self._pools.get().remove(reader)

    def close(self) -> None:
        """Ends all readers and waits for their running calls. It leaves the Redis client open."""
        self._pools.get().close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class _ReaderPool:
    """Has its own threads, because an executor rejects all tasks once the main thread has ended."""

    def __init__(self, commands: Commands, workers: int) -> None:
        self.pid = os.getpid()
        self.readers: dict[Reader, Subscriber] = {}
        self._subscriptions = Subscriptions(commands)
        self._lock = self._subscriptions.lock
        # It holds each reader at most once. gevent may replace the class after our import.
        self._queue: queue.SimpleQueue[Reader | None] = queue.SimpleQueue()
        self._scheduled: set[Reader] = set()  # Queued or running.
        self._due: set[Reader] = set()
        self._threads: list[threading.Thread] = []
        self._threads_max = workers
        self._is_closed = False
        _pools.add(self)

    def add(self, reader: Reader) -> None:
        with self._lock:
            if not self._is_closed:
                if not self._threads:
                    self._start_thread()
                subscriber = Subscriber(reader.counter, lambda: self._wake(reader))
                self.readers[reader] = subscriber
                try:
                    self._subscriptions.add(subscriber, reader.cursor)
                except Exception:
                    del self.readers[reader]
                    raise
                return
        _report(reader, ClosedError("the follower is closed"))

    def remove(self, reader: Reader) -> None:
        with self._lock:
            if subscriber := self.readers.pop(reader, None):
                self._subscriptions.end(subscriber)

    def close(self, limit_s: float | None = None) -> None:
        with self._lock:
            self._is_closed = True
            self._subscriptions.end_all()
            for _ in self._threads:
                self._queue.put(None)
        if threading.current_thread() in self._threads:
            return  # A reader cannot wait for itself.
        started_at = time.monotonic()
        for thread in self._threads:
            thread.join(None if limit_s is None else started_at + limit_s - time.monotonic())

    def _wake(self, reader: Reader) -> None:
        """Needs the lock."""
        if self._is_closed or reader not in self.readers:
            return
        self._due.add(reader)
        if reader in self._scheduled:
            return
        self._scheduled.add(reader)
        self._queue.put(reader)
        if len(self._threads) < min(len(self._scheduled), self._threads_max):
            try:
                self._start_thread()
            except RuntimeError as error:
                log.warning("the follower continues on %d threads: %s", len(self._threads), error)

    def _start_thread(self) -> None:
        self._threads.append(start_thread("seqsvr-reader", self._work))

    def _work(self) -> None:
        while reader := self._queue.get():
            with self._lock:
                self._due.discard(reader)
                subscriber = self.readers.get(reader)
            if subscriber:
                self._serve(reader, subscriber)
            with self._lock:
                self._scheduled.discard(reader)
                if reader in self._due:
                    self._due.discard(reader)
                    self._wake(reader)

    def _serve(self, reader: Reader, subscriber: Subscriber) -> None:
        try:
            self._read(reader, subscriber)
        except UsageError as error:
            self._subscriptions.end(subscriber, error)
        except BaseException:  # SystemExit and CancelledError must not end a shared thread.
            log.exception("a read of %a failed, and is repeated", reader.counter)
            self._subscriptions.wake_later(subscriber)
        if subscriber.error:
            self.remove(reader)
            _report(reader, subscriber.error)

    def _read(self, reader: Reader, subscriber: Subscriber) -> None:
        new = run(self._subscriptions.range_of(subscriber, reader.cursor, early=reader.early))
        if new is None:
            return
        try:
            run(finish(resolve_blocking, reader.read(new), FUTURE_WAIT_MAX_S))
        except Exception:
            _django.close_broken_connections()
            raise
        reader.cursor = new.up_to


def _report(reader: Reader, error: SeqError) -> None:
    try:
        run(finish(resolve_blocking, reader.on_error(error), FUTURE_WAIT_MAX_S))
    except BaseException:
        log.exception("the on_error of %a failed for: %s", reader.counter, error)


def _end_inherited_readers() -> None:
    """Continuing them in a forked child would deliver each range in both processes."""
    # A thread of the parent may hold any lock, so none is taken.
    readers = [key for pool in _pools for key, it in pool.readers.items() if not it.has_ended]
    for pool in _pools:
        pool.readers.clear()  # The threads of gevent survive a fork.
    _pools.clear()

    def report_all() -> None:
        for reader in readers:
            text = f"the reader of {reader.counter!a} stays in the parent: add it after the fork"
            _report(reader, ClosedError(text))

    if readers:
        start_thread("seqsvr-reader", report_all)


def _finish_running_reads() -> None:
    for pool in list(_pools):
        if pool.pid == os.getpid():
            pool.close(EXIT_WAIT_MAX_S)


_pools: weakref.WeakSet[_ReaderPool] = weakref.WeakSet()
atexit.register(_finish_running_reads)
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_end_inherited_readers)
