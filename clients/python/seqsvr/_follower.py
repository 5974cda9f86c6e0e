from __future__ import annotations

import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from typing import NamedTuple

import redis
from redis.client import PubSub

from ._client import RESEND_EVERY_S, Client, Counter, kind_of, log, send, text_of

PING_EVERY_S = 1
SILENCE_MAX_S = 5
POLL_S = 0.02
"""A connection of redis-py belongs to one thread, which looks for new readers this often."""


class CursorAheadError(Exception):
    """A cursor is above its counter, so its reader would skip new records. Start it from 0."""


class Range(NamedTuple):
    """Read the records in (after, show_up_to] from your primary, and save `up_to` as the cursor.

    The two ends are equal, except for an early reader, which gets the records between them again.
    """

    after: int
    up_to: int
    show_up_to: int


@dataclass(eq=False)
class Reader:
    """One device's place in one counter. `Follower.add` makes it."""

    counter: Counter
    cursor: int
    read: Callable[[Range], object]
    on_error: Callable[[Exception], object]
    early: bool
    _is_checked: bool = False
    _is_due: bool = False
    _is_running: bool = False


@dataclass
class _Channel:
    readers: set[Reader] = field(default_factory=set)
    state: tuple[int, int] | None = None


class Follower:
    """Follows any number of counters on one connection of its own, through any outage.

    `read` and `on_error` run on up to `workers` threads, one call at a time for each reader.
    """

    def __init__(self, client: Client, *, workers: int = 8) -> None:
        self._redis = client.redis
        self._lock = threading.Lock()
        self._channels: dict[str, _Channel] = {}
        self._changed: set[str] = set()  # To subscribe to, or to unsubscribe from.
        self._refused: set[str] = set()  # To subscribe to again with the next tick.
        self._failed: set[Reader] = set()  # To read again with the next tick.
        self._closed = threading.Event()
        self._workers = ThreadPoolExecutor(workers, "seqsvr-reader")
        self._thread = threading.Thread(target=self._run, name="seqsvr-follower", daemon=True)
        self._thread.start()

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
        whenever a record was committed behind one that is still being written. `on_error` gets
        CursorAheadError, or ValueError for an invalid counter; the reader is then removed.
        """
        reader = Reader(counter, cursor, read, on_error, early)
        name = _channel_of(counter)
        with self._lock:
            if name not in self._channels:
                self._changed.add(name)
            self._channels.setdefault(name, _Channel()).readers.add(reader)
            self._wake(reader)
        return reader

    def remove(self, reader: Reader) -> None:
        """Ends a reader. A `read` that is running still finishes."""
        name = _channel_of(reader.counter)
        with self._lock:
            readers = self._channels.get(name, _Channel()).readers
            readers.discard(reader)
            if not readers and name in self._channels:
                del self._channels[name]
                self._changed.add(name)

    def close(self) -> None:
        """Ends all readers and waits for their running calls. It leaves the Redis client open."""
        with self._lock:
            self._closed.set()
            self._channels.clear()
        self._thread.join()
        self._workers.shutdown()

    def __enter__(self) -> Follower:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _run(self) -> None:
        while not self._closed.is_set():
            try:
                with self._redis.pubsub() as pubsub:
                    self._serve(pubsub)
            except (redis.RedisError, OSError) as error:
                log.warning("the follower connects again: %s", error)
                self._closed.wait(RESEND_EVERY_S)

    def _serve(self, pubsub: PubSub) -> None:
        """Uses one connection until it fails or falls silent."""
        with self._lock:
            self._changed = set(self._channels)
        pubsub.ping()
        heard_at = pinged_at = time.monotonic()
        while not self._closed.is_set():
            if time.monotonic() > pinged_at + PING_EVERY_S:
                pinged_at = time.monotonic()
                pubsub.ping()
                self._retry()
            self._send_changes(pubsub)
            # get_message() would not read while no channel is subscribed.
            reply = pubsub.parse_response(block=False, timeout=POLL_S)  # type: ignore[no-untyped-call]
            if reply is not None:
                heard_at = time.monotonic()
                if isinstance(reply, list) and text_of(reply[0]) == "message":
                    self._receive(text_of(reply[1]), text_of(reply[2]))
            elif time.monotonic() > heard_at + SILENCE_MAX_S:
                raise redis.TimeoutError(f"no answer for {SILENCE_MAX_S} s")

    def _send_changes(self, pubsub: PubSub) -> None:
        with self._lock:
            changed, self._changed = self._changed, set()
            added = {name for name in changed if name in self._channels}
        for command, names in ("UNSUBSCRIBE", changed - added), ("SUBSCRIBE", added):
            if names:
                pubsub.execute_command(command, *names)  # type: ignore[no-untyped-call]

    def _retry(self) -> None:
        with self._lock:
            self._changed |= self._refused
            for reader in self._failed:
                self._wake(reader)
            self._refused, self._failed = set(), set()

    def _receive(self, name: str, text: str) -> None:
        first, second, *_ = text.split(" ")
        with self._lock:
            channel = self._channels.get(name)
            if channel is None:
                return
            if first != "error":
                channel.state = (int(first), int(second))
                for reader in channel.readers:  # An equal message is news to an early reader.
                    self._wake(reader)
            elif second in ("UNAVAILABLE", "RESOURCE_EXHAUSTED"):
                log.warning("%s waits: %s", name, text)
                if second == "RESOURCE_EXHAUSTED":
                    self._refused.add(name)
            else:
                for reader in self._channels.pop(name).readers:
                    self._workers.submit(reader.on_error, ValueError(f"{name}: {text}"))

    def _wake(self, reader: Reader) -> None:
        """Needs the lock."""
        reader._is_due = True
        if not reader._is_running and not self._closed.is_set():
            reader._is_running = True
            self._workers.submit(self._work, reader)

    def _work(self, reader: Reader) -> None:
        with self._lock:
            channel = self._channels.get(_channel_of(reader.counter), _Channel())
            state = channel.state if reader in channel.readers else None
            reader._is_due = False
        try:
            if state is not None:
                self._read(reader, *state)
        except Exception:
            log.exception("a read of %r failed, and is repeated", reader.counter)
            with self._lock:
                self._failed.add(reader)
        with self._lock:
            reader._is_running = False
            if reader._is_due:
                self._wake(reader)

    def _read(self, reader: Reader, up_to: int, show_up_to: int) -> None:
        counter, cursor = reader.counter, reader.cursor
        if not reader._is_checked and cursor > show_up_to:
            # The gateway may lag, so only the owner can reject the cursor.
            for _, answer in send(self._redis, "SEQ.STABLE", kind_of(counter), counter, cursor):
                if isinstance(answer, Exception):
                    self.remove(reader)
                    reader.on_error(CursorAheadError(str(answer)))
                    return
        reader._is_checked = True
        up_to = max(cursor, up_to)
        show_up_to = max(cursor, show_up_to) if reader.early else up_to
        if show_up_to > cursor:
            reader.read(Range(cursor, up_to, show_up_to))
            reader.cursor = up_to


def _channel_of(counter: Counter) -> str:
    """An early channel also tells the stable number, and bounds a cursor at once."""
    return f"early:{kind_of(counter)}:{counter}"
