"""Implements `Io` with threads and redis-py's blocking connections."""

import contextlib
import os
import queue
import socket
import threading
import time
from collections import deque
from collections.abc import Callable
from typing import Any, cast
from weakref import WeakKeyDictionary

import redis

from ._callbacks import resolve_blocking
from ._errors import UsageError, expecting_seqsvr, is_connection_failure, or_valkey
from ._guard import Guard
from ._io import (
    CONNECT_PAUSE_S,
    CONNECTIONS_MAX,
    INFO,
    QUEUE_SHARE,
    Connection,
    Io,
    Link,
    PerProcess,
    Pool,
    Reply,
    T,
    Target,
    Words,
    Work,
    address_of,
    answer_limit_s,
    check_not_abandoned,
    connection_options,
    connections_max,
    info_from,
    waits_until,
)
from ._tls import open_socket
from ._waiting import Latch, Slots

POLL_S = 0.02
"""A connection of redis-py belongs to one thread, which looks for new readers this often."""


class _Connections:
    """Holds our connections to one address."""

    def __init__(self, pool: Pool) -> None:
        self.idle: deque[Connection] = deque()
        self.slots = Slots(connections_max(pool, CONNECTIONS_MAX))
        self.connecting: set[Connection] = set()
        """Each has a thread, which outlives its caller if DNS hangs."""


# Clients of one pool share their connections, so a client for each request stays cheap.
_by_pool: PerProcess[WeakKeyDictionary[Pool | Target, _Connections]] = PerProcess(WeakKeyDictionary)


def run(work: Work[T]) -> T:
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
    def __init__(
        self, get_redis: Callable[[], redis.Redis], guard: Guard, target: Target | None = None
    ) -> None:
        self._guard = guard
        self._target = target
        self._get_redis = get_redis

    async def request(self, words: Words, *, limit_s: float, block_s: float) -> Reply:
        # A proxy, such as Flask's or Django's, hands out the methods of the real client.
        execute: Callable[..., Reply] = self._get_redis().execute_command
        client = getattr(execute, "__self__", None)
        if not isinstance(client, or_valkey(redis.Redis)):
            if self._guard.cluster:
                raise UsageError(f"a client with `cluster` must get a redis.Redis, got {execute!r}")
            return execute(*words)  # A wrapper or a mock manages its own connections.
        pool = client.connection_pool
        connections, now = _connections_of(pool, self._target), time.monotonic()

        def send() -> Reply:
            end = min(now + limit_s, time.monotonic() + answer_limit_s(pool) + block_s)
            return self._send(client, connections, words, end)

        if block_s:
            return send()  # Long polls take no slot, so they delay no write.
        return connections.slots.run(send, QUEUE_SHARE * limit_s)

    def _send(
        self, client: redis.Redis, connections: _Connections, words: Words, end: float
    ) -> Reply:
        pool, idle = client.connection_pool, connections.idle
        check_not_abandoned(self._target)
        left_s = max(0, end - time.monotonic())
        try:
            connection = _take(idle) or _connect(pool, self._target, left_s, end=end)
        except or_valkey(redis.ConnectionError):
            if connections.slots.has_queue and end - time.monotonic() > CONNECT_PAUSE_S:
                time.sleep(CONNECT_PAUSE_S)
            raise
        is_usable = False
        try:
            connection._sock.end = end
            if not self._guard.trusts(connection):
                self._check(connection, address_of(pool, self._target))
            reply = _execute(client, connection, words)
            self._guard.confirm(connection)
            is_usable = True
            return reply
        except Exception as error:
            is_usable = isinstance(error, or_valkey(redis.ResponseError))
            if is_connection_failure(error):
                self.close()  # The idle connections may lead to the same dead node.
            raise
        finally:
            if is_usable and connection._sock and len(idle) < connections.slots.count:
                idle.append(connection)
            else:
                connection.disconnect()

    def _check(self, connection: Connection, address: str) -> None:
        async def ask() -> Reply:
            connection.send_command(*INFO)
            return connection.read_response()

        self._guard.admit(connection, address, run(info_from(address, ask())))

    def close(self) -> None:
        idle = _connections_of(self._get_redis().connection_pool, self._target).idle
        while connection := _take(idle):
            connection.disconnect()

    async def open_link(self, limit_s: float) -> Link:
        pool = self._get_redis().connection_pool
        return _BlockingLink(_connect(pool, self._target, limit_s), address_of(pool, self._target))

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def wait(self, latch: Latch[Any], limit_s: float) -> None:
        _wait(latch, limit_s)

    resolve = staticmethod(resolve_blocking)

    async def call(self, function: Callable[[], object], limit_s: float) -> object:
        return await resolve_blocking(function(), limit_s)

    def spawn(self, work: Work[None]) -> None:
        try:
            threading.Thread(target=run, args=[work], name="seqsvr", daemon=True).start()
        except RuntimeError:
            work.close()
            raise

    spawn_detached = spawn

    async def shield(self, work: Work[T]) -> T:
        return await work

    async def in_django_thread(self, call: Callable[[], T]) -> T:
        return call()

    def run_blocking(self, work: Work[T]) -> T:
        return run(work)

    @staticmethod
    async def run_on(io: Io, work: Work[T]) -> T:
        return io.run_blocking(work)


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


class _DeadlineSocket:
    """Limits a whole command. The timeout of redis-py begins again with each part of a reply.

    It needs the private `_connect` and `_sock`, so pyproject.toml bounds redis-py's version.
    """

    def __init__(self, inner: socket.socket, end: float, target: Target | None) -> None:
        self._inner = inner
        self._target = target
        self.end = end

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

    def _receive(self, receive: Callable[..., T], *args: object) -> T:
        for wait_s in waits_until(self.end, self._target):
            self._inner.settimeout(wait_s)
            with contextlib.suppress(TimeoutError):
                return receive(*args)
        raise TimeoutError


def _wait(latch: Latch[Any], limit_s: float) -> bool:
    news: queue.SimpleQueue[None] = queue.SimpleQueue()
    latch.wakers.add(wake := lambda: news.put(None))
    with contextlib.suppress(queue.Empty):
        news.get(block=not latch.is_set, timeout=limit_s)
    latch.wakers.discard(wake)
    return latch.is_set


def _connections_of(pool: Pool, target: Target | None) -> _Connections:
    by_pool, key = _by_pool.get(), target or pool
    return by_pool.get(key) or by_pool.setdefault(key, _Connections(pool))


def _take(idle: deque[Connection]) -> Connection:
    with contextlib.suppress(IndexError):
        return idle.pop()
    return None


def _connect(
    pool: Pool, target: Target | None, limit_s: float, *, end: float | None = None
) -> Connection:
    """Connects in a thread, because no socket timeout covers DNS or the sum of the handshakes."""
    connections = _connections_of(pool, target)
    if len(connections.connecting) > max(CONNECTIONS_MAX, connections.slots.count):
        raise redis.TimeoutError("too many attempts to connect are still waiting")
    connection = pool.connection_class(**connection_options(pool, target, limit_s))
    failure: Latch[Exception | None] = Latch()

    def open_limited() -> object:
        inner = open_socket(pool, connection)
        return inner if end is None else _DeadlineSocket(inner, end, target)

    def connect() -> None:
        connections.connecting.add(connection)
        connection._connect = open_limited
        outcome = None
        try:
            connection.connect()
        except Exception as error:
            outcome = error
        connection._connect = _refuse_reconnect
        connections.connecting.discard(connection)
        failure.set(outcome)

    try:
        threading.Thread(target=connect, name="seqsvr-connect", daemon=True).start()
    except RuntimeError:  # Python starts no thread while it exits.
        connect()
    try:
        waits = waits_until(time.monotonic() + limit_s, target)
        if not any(_wait(failure, wait_s) for wait_s in waits):
            raise redis.TimeoutError(f"no connection within {limit_s:.3g} s")
    except BaseException:
        failure.wakers.add(connection.disconnect)
        if failure.is_set:
            connection.disconnect()
        raise
    if failure.value:
        with expecting_seqsvr(address_of(pool, target)):
            raise failure.value
    return connection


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
