"""Implements `Io` with threads and redis-py's blocking connections."""

import concurrent.futures
import contextlib
import copy
import functools
import os
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, cast
from weakref import WeakKeyDictionary

import redis

from ._callbacks import resolve_blocking
from ._errors import UsageError, expecting_seqsvr
from ._guard import Guard
from ._io import (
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
    connection_options,
    text_of,
    waits_until,
)

IDLE_CONNECTIONS_MAX = 128
POLL_S = 0.02
"""A connection of redis-py belongs to one thread, which looks for new readers this often."""

Connection = Any


class _Connections:
    """Holds our connections to one address, within the limit of the application's pool."""

    def __init__(self, pool: Pool) -> None:
        self.idle: deque[Connection] = deque()
        self._slots = threading.Semaphore(pool.max_connections)

    @contextlib.contextmanager
    def slot(self, limit_s: float) -> Iterator[None]:
        if not self._slots.acquire(timeout=limit_s):
            raise redis.TimeoutError(f"all max_connections stayed in use for {limit_s:.3g} s")
        try:
            yield
        finally:
            self._slots.release()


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
        if not isinstance(client, redis.Redis):
            if self._guard.cluster:
                raise UsageError(f"a client with `cluster` must get a redis.Redis, got {execute!r}")
            return execute(*words)  # A wrapper or a mock manages its own connections.
        pool = client.connection_pool
        end = time.monotonic() + limit_s
        # Long polls do not count, so they delay no write.
        with (
            contextlib.nullcontext()
            if block_s
            else _connections_of(pool, self._target).slot(limit_s)
        ):
            left_s = max(0, end - time.monotonic())
            return self._send(client, words, min(left_s, answer_limit_s(pool) + block_s))

    def _send(self, client: redis.Redis, words: Words, limit_s: float) -> Reply:
        pool = client.connection_pool
        end = time.monotonic() + limit_s
        idle = _connections_of(pool, self._target).idle
        connection = _take(idle) or _connect(pool, self._target, limit_s, end=end)
        is_usable = False
        try:
            connection._sock.end = end
            if not self._guard.trusts(connection):
                self._check(connection, address_of(pool, self._target))
            reply = _execute(client, connection, words)
            self._guard.confirm(connection)
            is_usable = True
            return reply
        except redis.RedisError as error:
            is_usable = isinstance(error, redis.ResponseError)
            if type(error) in (redis.ConnectionError, redis.TimeoutError):
                self.close()  # The idle connections may lead to the same dead node.
            raise
        finally:
            if is_usable and connection._sock and len(idle) < IDLE_CONNECTIONS_MAX:
                idle.append(connection)
            else:
                connection.disconnect()

    def _check(self, connection: Connection, address: str) -> None:
        with expecting_seqsvr(address):
            connection.send_command("INFO")
            self._guard.admit(connection, address, text_of(connection.read_response()))

    def close(self) -> None:
        idle = _connections_of(self._get_redis().connection_pool, self._target).idle
        while connection := _take(idle):
            connection.disconnect()

    async def open_link(self, limit_s: float) -> Link:
        pool = self._get_redis().connection_pool
        return _BlockingLink(_connect(pool, self._target, limit_s), address_of(pool, self._target))

    async def sleep(self, seconds: float) -> None:
        time.sleep(seconds)

    async def wait(self, future: concurrent.futures.Future[Any], limit_s: float) -> None:
        concurrent.futures.wait([future], limit_s)

    resolve = staticmethod(resolve_blocking)

    async def call(self, function: Callable[[], object], limit_s: float) -> object:
        return await resolve_blocking(function(), limit_s)

    def spawn(self, work: Work[None]) -> None:
        try:
            threading.Thread(target=run, args=[work], name="seqsvr", daemon=True).start()
        except RuntimeError:
            work.close()
            raise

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
        if name in ("recv", "recv_into"):
            return functools.partial(self._receive, getattr(self._inner, name))
        if name == "sendall":
            left_s = self.end - time.monotonic()
            if left_s <= 0:
                raise TimeoutError
            self._inner.settimeout(left_s)
        return getattr(self._inner, name)

    def _receive(self, receive: Callable[..., T], *args: object) -> T:
        for wait_s in waits_until(self.end, self._target):
            self._inner.settimeout(wait_s)
            with contextlib.suppress(TimeoutError):
                return receive(*args)
        raise TimeoutError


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
    connection = pool.connection_class(**connection_options(pool, target, limit_s))
    if end is not None:
        open_socket = connection._connect
        connection._connect = lambda: _DeadlineSocket(open_socket(), end, target)
    connected: concurrent.futures.Future[None] = concurrent.futures.Future()

    def connect() -> None:
        try:
            connected.set_result(connection.connect())
        except Exception as error:
            connected.set_exception(error)

    try:
        threading.Thread(target=connect, name="seqsvr-connect", daemon=True).start()
    except RuntimeError:  # Python starts no thread while it exits.
        connect()
    try:
        waits = waits_until(time.monotonic() + limit_s, target)
        if not any(concurrent.futures.wait([connected], wait_s).done for wait_s in waits):
            raise redis.TimeoutError(f"no connection within {limit_s:.3g} s")
    except redis.RedisError:
        connected.add_done_callback(lambda _: connection.disconnect())
        raise
    with expecting_seqsvr(address_of(pool, target)):
        connected.result()
    connection.redis_connect_func = _refuse_reconnect
    return connection


def _refuse_reconnect(_: Connection) -> None:
    """A subclass of Redis that retries a command would otherwise reach an unchecked server."""
    raise redis.ConnectionError("the connection was lost")


def _execute(client: redis.Redis, connection: Connection, words: Words) -> Reply:
    """Sends through a copy of the application's client, so that its subclass and tracing apply."""
    sender: Any = copy.copy(client)
    sender.auto_close_connection_pool = False
    sender.single_connection_lock = threading.RLock()
    sender.connection = connection
    try:
        return sender.execute_command(*words)
    finally:
        sender.connection = None
