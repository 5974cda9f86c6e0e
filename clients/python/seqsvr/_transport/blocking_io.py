"""Implements `Io` with threads and redis-py's blocking connections."""

import contextlib
import math
import os
import queue
import socket
import threading
import time
from collections.abc import Callable
from typing import Any, cast
from weakref import WeakKeyDictionary, proxy

import redis

from .._callbacks import resolve_blocking
from .._context import start_thread
from .._errors import UsageError, expecting_seqsvr, or_valkey
from .._waiting import Latch, add_waker, remove_waker
from .connections import CONNECTIONS_MAX, Call, Connections
from .guard import Guard
from .io import (
    ABANDON_POLL_S,
    INFO,
    Connection,
    Gate,
    Io,
    Link,
    PerProcess,
    Pool,
    Reply,
    Route,
    Target,
    Words,
    Work,
    address_of,
    connection_options,
    connections_max,
    is_from_reader,
    waits_until,
)
from .tls import clear_thread_errors, open_socket

POLL_S = 0.02
"""A connection of redis-py belongs to one thread, which looks for new readers this often."""
READER_WAKES_PER_S_MAX = 400
"""Limits how often the waiting readers of a process, together, check for an abandoned node.

At ten times this rate, hundreds of threads can pile up at the GIL and keep each other from running.
"""
NEEDS_NODE = "the connection must lead to a real node (in tests, run `seqsvr serve --port 0`)"

# Clients of one pool share their connections, so a client for each request stays cheap.
_by_pool: PerProcess[WeakKeyDictionary[Pool | Target, Connections]] = PerProcess(WeakKeyDictionary)
_waiting_readers: PerProcess[set[_DeadlineSocket]] = PerProcess(set)


def run[T](work: Work[T]) -> T:
    """Runs a coroutine that awaits only a BlockingIo."""
    try:
        work.send(None)
    except StopIteration as end:
        return cast(T, end.value)
    except RuntimeError as error:
        # Python wraps a StopIteration of the application's callback (PEP 479).
        if error.__cause__ and error.args == ("coroutine raised StopIteration",):
            raise error.__cause__ from None
        raise
    raise AssertionError("a coroutine of the blocking client must not suspend")


class BlockingIo:
    is_blocking = True

    def __init__(
        self, get_redis: Callable[[], redis.Redis], guard: Guard, target: Target | None = None
    ) -> None:
        self.guard = guard
        self.target = target
        self._get_redis = get_redis
        self.lanes: Callable[[], dict[object, Any]] = PerProcess(dict[object, Any]).get

    async def route(self, limit_s: float) -> Route:
        return Route(self)

    def pool(self) -> Pool:
        client = self._real_client()
        return client.connection_pool if client else None

    def new_gate(self) -> Gate:
        return _ThreadGate()

    async def request(self, words: Words, *, limit_s: float, block_s: float) -> Reply:
        if pool := self.pool():
            return await self._call(pool, limit_s).request(words, block_s)
        execute: Callable[..., Reply] = self._get_redis().execute_command
        if self.guard.cluster:
            raise UsageError(f"a client with `cluster` must get a redis.Redis, got {execute!r}")
        return execute(*words)  # A wrapper or a mock manages its own connections.

    async def open_link(self, limit_s: float) -> Link:
        pool = self._get_redis().connection_pool
        connection = await self._call(pool, limit_s).open(is_link=True)
        return _BlockingLink(connection, address_of(pool, self.target))

    def close(self) -> None:
        if connections := _by_pool.get().get(self.target or self._get_redis().connection_pool):
            run(connections.close(self))

    def _real_client(self) -> redis.Redis | None:
        """A proxy, such as Flask's or Django's, hands out the methods of the real client."""
        if not hasattr(given := self._get_redis(), "execute_command"):
            raise UsageError(f"connection must be a redis.Redis, got {type(given)}")
        client = getattr(given.execute_command, "__self__", None)
        if isinstance(client, redis.Redis):  # The search for valkey-py costs more than the rest.
            return client
        return client if isinstance(client, or_valkey(redis.Redis)) else None

    def _call(self, pool: Pool, limit_s: float) -> Call:
        by_pool, key = _by_pool.get(), self.target or pool
        if key not in by_pool:
            by_pool.setdefault(key, Connections(connections_max(pool, CONNECTIONS_MAX)))
        return Call(self, pool, by_pool[key], time.monotonic() + limit_s)

    def start_handshake(self, work: Work[None]) -> None:
        try:
            start_thread("seqsvr-connect", run, work)
        except RuntimeError:  # Python starts no thread while it exits.
            run(work)

    async def connect(self, pool: Pool, end: float, *, is_link: bool) -> Connection:
        options = connection_options(pool, self.target, end - time.monotonic())
        connection = pool.connection_class(**options)

        def open_limited() -> object:
            inner = open_socket(pool, connection)
            if not hasattr(inner, "settimeout"):
                raise UsageError(f"{NEEDS_NODE}, got a {type(inner).__name__} of a test double")
            return inner if is_link else _DeadlineSocket(inner, end, self.target)

        connection._connect = open_limited
        try:
            with expecting_seqsvr(address_of(pool, self.target)):
                connection.connect()
        finally:
            connection._connect = _refuse_reconnect
        return connection

    async def exchange(self, connection: Connection, words: Words, end: float) -> Reply:
        if not connection._sock:
            _refuse_reconnect()
        connection._sock.end = end
        connection._sock.has_reader = is_from_reader(words)
        if words is not INFO and (client := self._real_client()):
            return _execute(client, connection, words)
        connection.send_command(*words)
        return connection.read_response()

    async def disconnect(self, connection: Connection) -> None:
        connection.disconnect()
        clear_thread_errors(connection)

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def wait(self, latch: Latch[Any], limit_s: float, *others: Latch[Any]) -> None:
        news: queue.SimpleQueue[None] = queue.SimpleQueue()
        latches, wake = (latch, *others), lambda: news.put(None)
        try:
            if not add_waker(latches, wake):
                with contextlib.suppress(queue.Empty):
                    news.get(timeout=max(0, limit_s) if limit_s < math.inf else None)
        finally:
            remove_waker(latches, wake)

    resolve = staticmethod(resolve_blocking)

    async def call(self, function: Callable[[], object], limit_s: float) -> object:
        return await resolve_blocking(function(), limit_s)

    def spawn(self, work: Work[None]) -> None:
        try:
            start_thread("seqsvr", run, work)
        except RuntimeError:
            work.close()
            raise

    spawn_detached = spawn

    async def shield[T](self, work: Work[T]) -> T:
        return await work

    async def in_django_thread[T](self, call: Callable[[], T]) -> T:
        return call()

    def run_blocking[T](self, work: Work[T]) -> T:
        return run(work)

    @staticmethod
    async def run_on[T](io: Io, work: Work[T]) -> T:
        return io.run_blocking(work)


class _ThreadGate:
    """Each thread wakes only the next one, so that they do not all compete for the GIL."""

    def __init__(self) -> None:
        self.is_open = False
        self._baton: queue.SimpleQueue[None] = queue.SimpleQueue()

    async def wait(self, end: float) -> bool:
        try:
            self._baton.get(timeout=max(0, end - time.monotonic()))
        except queue.Empty:
            return False
        self._baton.put(None)
        return True

    def open(self) -> None:
        self.is_open = True
        self._baton.put(None)


class _BlockingLink:
    def __init__(self, connection: Connection, address: str) -> None:
        self.address = address
        self._connection = connection
        self._pid = os.getpid()

    async def send(self, words: Words) -> None:
        self._end_thread_if_forked()
        self._connection.send_command(*words)

    async def receive(self, limit_s: float) -> Reply:
        self._end_thread_if_forked()
        has_reply = self._connection.can_read(timeout=POLL_S)
        return self._connection.read_response() if has_reply else None

    def _end_thread_if_forked(self) -> None:
        """The threads of gevent survive a fork, and would take the parent's replies."""
        if os.getpid() != self._pid:
            raise SystemExit

    def interrupt(self) -> None:
        """Does nothing, because `receive` returns within POLL_S."""

    async def close(self) -> None:
        self._connection.disconnect()
        clear_thread_errors(self._connection)


class _DeadlineSocket:
    """Limits a whole command. The timeout of redis-py begins again with each part of a reply.

    It needs the private `_connect` and `_sock`, so pyproject.toml bounds redis-py's version.
    """

    def __init__(self, inner: socket.socket, end: float, target: Target | None) -> None:
        self._inner = inner
        self._target = target and proxy(target)  # A value of _by_pool must not keep its key alive.
        self.end = end
        self.has_reader = False

    def __getattr__(self, name: str) -> object:
        return getattr(self._inner, name)

    def sendall(self, data: bytes) -> None:
        left_s = self.end - time.monotonic()
        if left_s <= 0:
            raise TimeoutError
        self._inner.settimeout(left_s)
        self._inner.sendall(data)

    def recv(self, *args: object) -> bytes:
        return self._receive(self._inner.recv, *args)

    def recv_into(self, *args: object) -> int:
        return self._receive(self._inner.recv_into, *args)

    def _receive[T](self, receive: Callable[..., T], *args: object) -> T:
        # Writers are limited by their connections, so they keep the shortest interval.
        crowd = _waiting_readers.get() if self.has_reader else set()

        def check_every_s() -> float:
            return max(ABANDON_POLL_S, len(crowd) / READER_WAKES_PER_S_MAX)

        try:
            crowd.add(self)
            for wait_s in waits_until(self.end, self._target, check_every_s):
                self._inner.settimeout(wait_s)
                try:
                    return receive(*args)
                except TimeoutError:
                    continue
            raise TimeoutError
        finally:
            crowd.discard(self)


def _refuse_reconnect() -> None:
    """A subclass of Redis that retries a command would otherwise reach an unchecked server."""
    raise redis.ConnectionError("the connection was lost")


def _execute(client: redis.Redis, connection: Connection, words: Words) -> Reply:
    """Sends through a copy of the application's client, so that its subclass and tracing apply."""
    # The object is reused, because its __del__ would swallow the exception of a signal handler.
    if type(getattr(connection, "seqsvr_sender", None)) is not type(client):
        connection.seqsvr_sender = object.__new__(type(client))
    sender = connection.seqsvr_sender
    try:
        own = {"connection": connection, "single_connection_lock": threading.RLock()}
        sender.__dict__ = vars(client) | own
        return sender.execute_command(*words)
    finally:
        sender.__dict__ = {}
