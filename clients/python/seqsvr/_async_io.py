"""Implements `Io` with tasks and the connections of redis.asyncio."""

import asyncio
import concurrent.futures
import contextlib
import inspect
import sys
import time
from collections.abc import AsyncIterator, Callable
from typing import Any, cast

import redis

from ._callbacks import resolve_async
from ._errors import expecting_seqsvr
from ._guard import Guard
from ._io import (
    Io,
    Link,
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

CONNECTIONS_MAX = 128
"""Further commands wait, within their timeout. Long polls do not count, so they delay no write."""

Connection = Any


class AsyncIo:
    def __init__(self, pool: Pool, guard: Guard, target: Target | None = None) -> None:
        self._guard = guard
        self._address = address_of(pool, target)
        self._target = target
        self._pool = pool
        self._tasks: set[asyncio.Task[Any]] = set()
        self._loops: dict[asyncio.AbstractEventLoop, _LoopState] = {}

    async def request(self, words: Words, *, limit_s: float, block_s: float) -> Reply:
        state = await self._state()

        async def queue_and_send() -> Reply:
            async with contextlib.nullcontext() if block_s else state.slots:
                return await _within(answer_limit_s(self._pool) + block_s, self._send(state, words))

        try:
            return await _within(limit_s, queue_and_send(), self._target)
        except redis.RedisError as error:
            if type(error) in (redis.ConnectionError, redis.TimeoutError):
                await state.disconnect()  # The idle connections may lead to the same dead node.
            raise

    async def _send(self, state: "_LoopState", words: Words) -> Reply:
        connection = state.idle.pop() if state.idle else await self._connect()
        # After a cancellation the reply is still due, and the next command must NEVER get it.
        is_usable = False
        try:
            if not self._guard.trusts(connection):
                await self._check(connection)
            await connection.send_command(*words)
            reply = await connection.read_response()
            self._guard.confirm(connection)
            is_usable = True
            return reply
        except redis.ResponseError:
            is_usable = True
            raise
        finally:
            if is_usable and len(state.idle) < CONNECTIONS_MAX:
                state.idle.append(connection)
            else:
                await connection.disconnect(nowait=True)

    async def _check(self, connection: Connection) -> None:
        with expecting_seqsvr(self._address):
            await connection.send_command("INFO")
            self._guard.admit(connection, self._address, text_of(await connection.read_response()))

    async def _connect(self) -> Connection:
        connection = self._pool.connection_class(
            **connection_options(self._pool, self._target, None)
        )
        try:
            with expecting_seqsvr(self._address):
                await connection.connect()
        except BaseException:
            await connection.disconnect(nowait=True)
            raise
        return connection

    async def _state(self) -> "_LoopState":
        loop = asyncio.get_running_loop()
        if loop not in self._loops:
            forget_closed_loops(self._loops)
            self._loops[loop] = _LoopState(min(CONNECTIONS_MAX, self._pool.max_connections))
            await anext(self._loops[loop].lifetime)
        return self._loops[loop]

    async def close(self, limit_s: float) -> None:
        loop = asyncio.get_running_loop()
        if tasks := [task for task in self._tasks.copy() if task.get_loop() is loop]:
            await asyncio.wait(tasks, timeout=limit_s)
        await (await self._state()).disconnect()

    async def open_link(self, limit_s: float) -> Link:
        connection = await _within(limit_s, self._connect(), self._target)
        return _AsyncLink(connection, self._address, limit_s)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def wait(self, future: concurrent.futures.Future[Any], limit_s: float) -> None:
        await asyncio.wait([asyncio.wrap_future(future)], timeout=limit_s)

    resolve = staticmethod(resolve_async)

    async def call(self, function: Callable[[], object], limit_s: float) -> object:
        is_async = inspect.iscoroutinefunction(function)
        result = function() if is_async else await asyncio.to_thread(function)
        return await _within(limit_s, resolve_async(result, limit_s))

    def spawn(self, work: Work[T]) -> asyncio.Task[T]:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def shield(self, work: Work[T]) -> T:
        return await asyncio.shield(self.spawn(work))

    async def in_django_thread(self, call: Callable[[], T]) -> T:
        # Under async_to_sync, the ORM runs in the calling thread, and inside its transaction.
        bridge = sys.modules.get("asgiref.sync")
        if bridge is not None:
            executor = getattr(bridge.AsyncToSync.executors, "current", None)
            # A task can outlive the call of async_to_sync that started it.
            if executor is not None and not getattr(executor, "_broken", False):
                return cast(T, await bridge.sync_to_async(call)())
        return call()

    def run_blocking(self, work: Work[T]) -> T:
        bridge = sys.modules.get("asgiref.sync")
        return cast(T, bridge.async_to_sync(self.shield)(work)) if bridge else asyncio.run(work)

    async def run_on(self, io: Io, work: Work[T]) -> T:
        return await (work if isinstance(io, AsyncIo) else asyncio.to_thread(io.run_blocking, work))


def forget_closed_loops(by_loop: dict[asyncio.AbstractEventLoop, T]) -> None:
    for loop in by_loop.copy():
        if loop.is_closed():
            by_loop.pop(loop, None)


class _LoopState:
    """Holds the connections of one event loop, because no other loop can use them."""

    def __init__(self, connections_max: int) -> None:
        self.idle: list[Connection] = []
        self.slots = asyncio.Semaphore(connections_max)
        self.lifetime = self._disconnect_at_shutdown()

    async def disconnect(self) -> None:
        while self.idle:
            await self.idle.pop().disconnect(nowait=True)

    async def _disconnect_at_shutdown(self) -> AsyncIterator[None]:
        """A loop has no shutdown hook, but it closes the generators that it has started."""
        try:
            yield
        finally:
            await self.disconnect()


class _AsyncLink:
    def __init__(self, connection: Connection, address: str, send_limit_s: float) -> None:
        self.address = address
        self._connection = connection
        self._send_limit_s = send_limit_s
        self._woken = asyncio.Event()
        self._reading: asyncio.Task[Reply] | None = None

    async def send(self, words: Words) -> None:
        await _within(self._send_limit_s, self._send(words))

    async def _send(self, words: Words) -> None:
        # After a failed read, redis-py would connect again without our subscriptions.
        # The next `receive` raises the error of that read.
        if self._connection.is_connected:
            await self._connection.send_command(*words)

    async def receive(self, limit_s: float) -> Reply:
        # The read outlives this call, because cancelling it could lose a part of a message.
        if self._reading is None:
            self._reading = asyncio.create_task(self._connection.read_response())
            self._reading.add_done_callback(lambda _: self.interrupt())
        timer = asyncio.get_running_loop().call_later(limit_s, self.interrupt)
        await self._woken.wait()
        timer.cancel()
        self._woken.clear()
        if not self._reading.done():
            return None
        reading, self._reading = self._reading, None
        return reading.result()

    def interrupt(self) -> None:
        self._woken.set()

    async def close(self) -> None:
        if self._reading is not None:
            _abandon(self._reading)
        await self._connection.disconnect(nowait=True)


async def _within(limit_s: float, work: Work[T], target: Target | None = None) -> T:
    """Replaces asyncio.wait_for, which can swallow a cancellation before Python 3.12."""
    task = asyncio.create_task(work)
    try:
        for wait_s in waits_until(time.monotonic() + limit_s, target):
            await asyncio.wait([task], timeout=wait_s)
            if task.done():
                break
        else:
            raise redis.TimeoutError(f"no answer within {limit_s:.3g} s")
    except BaseException:
        _abandon(task)
        raise
    return task.result()


def _abandon(task: asyncio.Task[Any]) -> None:
    """Cancels a task whose caller already has another error to report."""
    task.cancel()
    task.add_done_callback(lambda _: task.cancelled() or task.exception())
