"""Implements `Io` with tasks and the connections of redis.asyncio."""

import asyncio
import contextlib
import copy
import functools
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
from .._errors import SeqError, expecting_seqsvr, or_valkey
from .._waiting import Latch, add_waker, remove_waker
from .connections import CONNECTIONS_MAX, QUEUE_SHARE, Call, Connections
from .guard import Guard
from .io import (
    Connection,
    Io,
    Link,
    PerProcess,
    Pool,
    Reply,
    Target,
    Words,
    Work,
    address_of,
    connection_options,
    connections_max,
    is_from_reader,
    waits_until,
)
from .send_queue import Lane, SendQueue, Waiting
from .tls import share_async_context


class AsyncIo:
    """A connection belongs to one event loop. The first loop that calls gets half of them.

    All others send through the shared loop, so that any number of loops reuse the other half.
    """

    def __init__(self, pool: Pool, guard: Guard, target: Target | None = None) -> None:
        self.guard = guard
        self._address = address_of(pool, target)
        self.target = target
        self._pool = pool
        self._tasks: set[asyncio.Task[Any]] = set()
        self._handshakes: set[asyncio.Task[None]] = set()
        self._loops: dict[asyncio.AbstractEventLoop, _LoopState] = {}
        self._first_loop = PerProcess(asyncio.get_running_loop)

    async def request(
        self, words: Words, *, limit_s: float, block_s: float, is_resend: bool
    ) -> Reply:
        work = self._request(words, limit_s, block_s, Lane(is_from_reader(words), is_resend))
        is_first = asyncio.get_running_loop() is self._first_loop.get()
        return await (work if is_first else _on_loop(_shared_loop.get().start(), work))

    async def _request(self, words: Words, limit_s: float, block_s: float, lane: Lane) -> Reply:
        if block_s:
            return await (await self._call(limit_s)).request(words, block_s)
        state, end = await self._state(), time.monotonic() + limit_s
        if not state.queue.try_use(lane):
            return await state.wait_for_reply(lane, words, end)
        try:
            return await Call(self, self._pool, state, end).send(words)
        finally:
            self._pass_connection_on(state, lane)

    def _pass_connection_on(self, state: _LoopState, ended: Lane) -> None:
        state.queue.end_use(ended)
        if not state.loop.is_closed() and (taken := state.queue.take()):
            lane, commands = taken
            # A pipeline belongs to no caller, so none of them can cancel it or lend it a trace.
            task = self.spawn(self._send_pipeline(state, commands))
            task.add_done_callback(functools.partial(self._end_pipeline, state, lane, commands))

    async def _send_pipeline(self, state: _LoopState, commands: list[Waiting]) -> None:
        def exchange(connection: Connection, end: float) -> Work[None]:
            return _within(end - time.monotonic(), self._ask_all(connection, commands), self.target)

        await Call(self, self._pool, state, max(it.end for it in commands)).run(exchange)

    async def _ask_all(self, connection: Connection, commands: list[Waiting]) -> None:
        """Gives each caller its reply as soon as it is read, because a later one may never come."""
        sent, chunks = [], []
        for command in commands:
            try:
                if not command.outcome.done():
                    chunks += connection.pack_command(*command.words)
                    sent.append(command)
            except Exception as error:  # Its arguments cannot be encoded.
                command.finish(error)
        with _noticing_closed_transport():
            await connection.send_packed_command(b"".join(chunks))
        for command in sent:
            try:
                reply = await connection.read_response(disconnect_on_error=False)
            except or_valkey(redis.ResponseError, redis.BusyLoadingError) as error:
                reply = error
            self.guard.confirm(connection)
            command.finish(reply)

    def _end_pipeline(
        self, state: _LoopState, lane: Lane, commands: list[Waiting], task: asyncio.Task[None]
    ) -> None:
        is_cancelled = task.cancelled()
        error = (
            redis.ConnectionError("the pipeline was cancelled")
            if is_cancelled
            else task.exception()
        )
        for command in commands if error else ():
            # A caller may add to the message of a SeqError. Other errors are converted for each.
            command.finish(copy.copy(error) if isinstance(error, SeqError) else error)
        self._pass_connection_on(state, lane)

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
        self.loop = asyncio.get_running_loop()
        self.queue = SendQueue(count)

    async def wait_for_reply(self, lane: Lane, words: Words, end: float) -> Reply:
        """Queues a command for the next pipeline. A caller that leaves ends only its own wait."""
        command = Waiting(words, end, self.loop.create_future())
        limit_s = end - time.monotonic()
        timer: asyncio.TimerHandle

        def check_turn() -> None:
            nonlocal timer
            if self.queue.withdraw(lane, command):
                return command.finish(self.no_turn_error())
            error = redis.TimeoutError(f"no answer within {limit_s:.3g} s")
            timer = self.loop.call_later(end - time.monotonic(), command.finish, error)

        timer = self.loop.call_later(QUEUE_SHARE * limit_s, check_turn)
        self.queue.add(lane, command)
        try:
            outcome = await command.outcome
        finally:
            timer.cancel()
            self.queue.withdraw(lane, command)
        if isinstance(outcome, Exception):
            raise outcome
        return outcome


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
