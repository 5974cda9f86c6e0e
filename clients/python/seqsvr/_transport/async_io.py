"""Implements `Io` with tasks and the connections of redis.asyncio."""

import asyncio
import contextlib
import inspect
import math
import sys
import threading
import time
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from contextvars import Context
from typing import Any, cast
from weakref import WeakKeyDictionary

import redis

from .._callbacks import resolve_async
from .._context import start_task, start_thread
from .._errors import expecting_seqsvr
from .._waiting import Latch, add_waker, remove_waker
from .connections import CONNECTIONS_MAX, Call, Connections
from .guard import Guard
from .io import (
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
    waits_until,
)
from .tls import share_async_context

TIMER_SLACK_S = 0.001
"""The callers of a batch whose times end within this much of each other are woken together."""


class AsyncIo:
    """A connection belongs to one event loop. The first loop that calls gets half of them.

    All others send through the shared loop, so that any number of loops reuse the other half.
    """

    is_blocking = False

    def __init__(self, pool: Pool, guard: Guard, target: Target | None = None) -> None:
        self.guard = guard
        self._address = address_of(pool, target)
        self.target = target
        self._pool = pool
        self._tasks: set[asyncio.Task[Any]] = set()
        self._handshakes: set[asyncio.Task[None]] = set()
        self._loops: dict[asyncio.AbstractEventLoop, _LoopState] = {}
        self._lanes: dict[asyncio.AbstractEventLoop, dict[object, Any]] = {}
        self._first_loop = PerProcess(asyncio.get_running_loop)

    async def route(self, limit_s: float) -> Route:
        return Route(self)

    def pool(self) -> Pool:
        return self._pool

    def lanes(self) -> dict[object, Any]:
        loop = asyncio.get_running_loop()
        if loop not in self._lanes:
            forget_closed_loops(self._lanes)
            self._lanes[loop] = {}
        return self._lanes[loop]

    def new_gate(self) -> Gate:
        return _LoopGate()

    async def request(self, words: Words, *, limit_s: float, block_s: float) -> Reply:
        work = self._request(words, limit_s, block_s)
        is_first = asyncio.get_running_loop() is self._first_loop.get()
        return await (work if is_first else _on_loop(_shared_loop.get().start(), work))

    async def _request(self, words: Words, limit_s: float, block_s: float) -> Reply:
        return await (await self._call(limit_s)).request(words, block_s)

    async def _call(self, limit_s: float) -> Call:
        return Call(self, self._pool, await self._state(), time.monotonic() + limit_s)

    def start_handshake(self, work: Work[None]) -> None:
        self._handshakes.add(task := start_task(work, Context()))
        task.add_done_callback(self._handshakes.discard)

    async def connect(self, pool: Pool, end: float, *, is_link: bool) -> Connection:
        connection = pool.connection_class(**connection_options(pool, self.target, None))
        share_async_context(pool, connection)
        try:
            with expecting_seqsvr(self._address), _noticing_closed_transport():
                await _within(end - time.monotonic(), connection.connect(), self.target)
        except BaseException:
            await self.disconnect(connection)
            raise
        return connection

    async def exchange(self, connection: Connection, words: Words, end: float) -> Reply:
        async def ask() -> Reply:
            with _noticing_closed_transport():
                await connection.send_command(*words)
            return await connection.read_response()

        return await _within(end - time.monotonic(), ask(), self.target)

    async def disconnect(self, connection: Connection) -> None:
        await connection.disconnect(nowait=True)

    async def _state(self) -> _LoopState:
        loop = asyncio.get_running_loop()
        if loop not in self._loops:
            forget_closed_loops(self._loops)
            self._loops[loop] = _LoopState(connections_max(self._pool, CONNECTIONS_MAX // 2))
            await anext(self._loops[loop].lifetime)
        return self._loops[loop]

    async def close(self, limit_s: float) -> None:
        loop = asyncio.get_running_loop()
        if tasks := [task for task in self._tasks.copy() if task.get_loop() is loop]:
            await asyncio.wait(tasks, timeout=limit_s)
        for owner, state in self._loops.copy().items():
            if owner in (loop, _shared_loop.get().loop):
                await _on_loop(owner, state.close(self))
        if tasks := [task for task in self._handshakes.copy() if task.get_loop() is loop]:
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks, timeout=limit_s)

    async def open_link(self, limit_s: float) -> Link:
        connection = await (await self._call(limit_s)).open(is_link=True)
        return _AsyncLink(connection, self._address, limit_s)

    async def sleep(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    async def wait(self, latch: Latch[Any], limit_s: float, *others: Latch[Any]) -> None:
        loop, thread = asyncio.get_running_loop(), threading.get_ident()
        woken = loop.create_future()

        def resume() -> None:
            if not woken.done():
                woken.set_result(None)

        def wake() -> None:
            # A loop that runs a task is awake, so this saves a system call for each waiter.
            if threading.get_ident() == thread and asyncio.current_task(loop):
                return resume()
            with contextlib.suppress(RuntimeError):  # A closed loop has no waiter left.
                loop.call_soon_threadsafe(resume)

        timer = loop.call_later(limit_s, resume) if limit_s < math.inf else None
        latches = latch, *others
        try:
            if not add_waker(latches, wake):
                await woken
        finally:
            remove_waker(latches, wake)
            if timer:
                timer.cancel()

    resolve = staticmethod(resolve_async)

    async def call(self, function: Callable[[], object], limit_s: float) -> object:
        is_async = inspect.iscoroutinefunction(function)
        result = function() if is_async else await asyncio.to_thread(function)
        return await _within(limit_s, resolve_async(result, limit_s))

    def spawn[T](self, work: Work[T]) -> asyncio.Task[T]:
        return self._keep(start_task(work, Context()))

    def _keep[T](self, task: asyncio.Task[T]) -> asyncio.Task[T]:
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def spawn_detached(self, work: Work[None]) -> None:
        loop = _shared_loop.get().start()
        loop.call_soon_threadsafe(self.spawn, work)

    async def shield[T](self, work: Work[T]) -> T:
        return await asyncio.shield(self._keep(start_task(work)))

    async def in_django_thread[T](self, call: Callable[[], T]) -> T:
        # Under async_to_sync, the ORM runs in the calling thread, and inside its transaction.
        bridge = sys.modules.get("asgiref.sync")
        if bridge is not None:
            executor = getattr(bridge.AsyncToSync.executors, "current", None)
            # A task can outlive the call of async_to_sync that started it.
            if executor is not None and not getattr(executor, "_broken", False):
                return cast(T, await bridge.sync_to_async(call)())
        return call()

    def run_blocking[T](self, work: Work[T]) -> T:
        bridge = sys.modules.get("asgiref.sync")
        return cast(T, bridge.async_to_sync(self.shield)(work)) if bridge else asyncio.run(work)

    async def run_on[T](self, io: Io, work: Work[T]) -> T:
        return await (work if isinstance(io, AsyncIo) else asyncio.to_thread(io.run_blocking, work))


class _SharedLoop:
    """An event loop in a thread of its own, which outlives the loops of the application."""

    def __init__(self) -> None:
        self.loop: asyncio.AbstractEventLoop | None = None
        self._lock = threading.Lock()

    def start(self) -> asyncio.AbstractEventLoop:
        """Returns the caller's own loop if the process cannot have such a thread."""
        gevent = sys.modules.get("gevent.monkey")
        with self._lock:
            if not self.loop and not (gevent and gevent.is_module_patched("threading")):
                loop = asyncio.new_event_loop()
                try:
                    start_thread("seqsvr", loop.run_forever)
                    self.loop = loop
                except RuntimeError:  # Python starts no thread while it exits.
                    loop.close()
        return self.loop or asyncio.get_running_loop()


_shared_loop = PerProcess(_SharedLoop)


async def _on_loop[T](loop: asyncio.AbstractEventLoop, work: Work[T]) -> T:
    return await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(work, loop))


def forget_closed_loops[T](by_loop: dict[asyncio.AbstractEventLoop, T]) -> None:
    for loop in by_loop.copy():
        if loop.is_closed():
            by_loop.pop(loop, None)


class _LoopState(Connections):
    """Holds the connections of one event loop, because no other loop can use them."""

    def __init__(self, count: int) -> None:
        super().__init__(count)
        _idle_by_state[self] = self.idle
        self.lifetime = _disconnect_at_shutdown(self.idle)


class _LoopGate:
    """A caller costs one future, and all share the timer of the least patient."""

    def __init__(self) -> None:
        self.is_open = False
        self._loop = asyncio.get_running_loop()
        self._ends: dict[asyncio.Future[bool], float] = {}
        self._timer: asyncio.TimerHandle | None = None
        self._timer_end = math.inf

    def wait(self, end: float) -> asyncio.Future[bool]:
        self._ends[woken := self._loop.create_future()] = end
        if end < self._timer_end:
            self._set_timer(end)
        return woken

    def open(self) -> None:
        self.is_open = True
        if not self._loop.is_closed():
            self._wake_until(math.inf)

    def _wake_until(self, end: float) -> None:
        for woken, own_end in self._ends.items():
            if own_end <= end and not woken.done():
                woken.set_result(self.is_open)
        self._ends = {} if self.is_open else {it: at for it, at in self._ends.items() if at > end}
        self._set_timer(min(self._ends.values(), default=math.inf))

    def _set_timer(self, end: float) -> None:
        if self._timer:
            self._timer.cancel()
        self._timer, self._timer_end = None, end
        if end < math.inf:
            left_s = end + TIMER_SLACK_S - time.monotonic()
            self._timer = self._loop.call_later(left_s, self._wake_until, end + TIMER_SLACK_S)


async def _disconnect_at_shutdown(idle: deque[Connection]) -> AsyncIterator[None]:
    """A loop has no shutdown hook, but it closes its generators then, or once they are dropped."""
    try:
        yield
    finally:
        while idle:
            await idle.pop().disconnect(nowait=True)


# The garbage collector would close the sockets of a dropped client before its loop does. The loop
# would then stop reading from whichever new sockets have their descriptors.
_idle_by_state: WeakKeyDictionary[_LoopState, deque[Connection]] = WeakKeyDictionary()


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
            with _noticing_closed_transport():
                await self._connection.send_command(*words)

    async def receive(self, limit_s: float) -> Reply:
        # The read outlives this call, because cancelling it could lose a part of a message.
        if self._reading is None:
            self._reading = start_task(self._connection.read_response())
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


@contextlib.contextmanager
def _noticing_closed_transport() -> Iterator[None]:
    """A write after a reset raises no OSError in uvloop, nor in some versions of asyncio."""
    try:
        yield
    except (RuntimeError, AttributeError, TypeError) as error:
        raise redis.ConnectionError(f"the connection was lost: {error!r}") from error


async def _within[T](limit_s: float, work: Work[T], target: Target | None = None) -> T:
    """Also ends once the target is abandoned.

    asyncio.timeout would discard a reply that arrived while the application blocked the loop.
    """
    task = start_task(work)
    try:
        for wait_s in waits_until(time.monotonic() + limit_s, target):
            await _until_done(task, wait_s)
            if task.done():
                break
        else:
            raise redis.TimeoutError("the node did not answer in time")
    except BaseException:
        _abandon(task)
        raise
    return task.result()


async def _until_done(task: asyncio.Task[Any], limit_s: float) -> None:
    """Does `asyncio.wait` for one task, at half its cost."""
    loop = task.get_loop()
    woken = loop.create_future()

    def wake(_task: object = None) -> None:
        if not woken.done():
            woken.set_result(None)

    task.add_done_callback(wake)
    timer = loop.call_later(limit_s, wake)
    try:
        await woken
    finally:
        timer.cancel()


def _abandon(task: asyncio.Task[Any]) -> None:
    """Cancels a task whose caller already has another error to report."""
    task.cancel()
    task.add_done_callback(lambda _: task.cancelled() or task.exception())
