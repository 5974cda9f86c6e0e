"""The client for asyncio, over redis.asyncio. Any of its calls may be cancelled."""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any, Generic, cast, overload

import redis.asyncio

from ._async_io import AsyncIo, forget_closed_loops
from ._callbacks import check_callback
from ._commands import DEFAULT_TIMEOUT_S, Commands, Counter
from ._errors import UsageError, or_valkey
from ._failover import Failover
from ._guard import Guard
from ._io import PerProcess, T, Work
from ._limiter import Limiter
from ._scope import BaseScope
from ._subscriptions import Range, Subscriber, Subscriptions
from ._transaction import BaseTransaction
from ._visibility import IsVisible, VisibilityCheck
from ._writer import BaseReservation, Write, reserve

__all__ = ["Client", "Reader", "Reservation", "Scope", "Transaction"]


class Client:
    """Has the arguments, methods, limits and errors of `seqsvr.Client`, and `follow`.

    It may be made before an event loop runs, and be used by several loops. Health checks, and the
    commands of every loop but the first, run in one background thread for each process.
    """

    def __init__(
        self,
        connection: redis.asyncio.Redis,
        *,
        nodes: str | Iterable[str] | None = None,
        cluster: str | None = None,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        is_visible: IsVisible | None = None,
    ) -> None:
        pool = getattr(connection, "connection_pool", None)
        if not isinstance(pool, or_valkey(redis.asyncio.ConnectionPool)):
            raise UsageError(f"connection must be a redis.asyncio.Redis, got {type(connection)}")
        guard = Guard(cluster)
        self._io = AsyncIo(pool, guard)
        self._failover = None
        if nodes is not None:
            self._failover = Failover(nodes, guard, lambda target: AsyncIo(pool, guard, target))
        self._commands = Commands(self._io, guard, timeout_s, self._failover)
        self._limiter = PerProcess(Limiter)
        self._check = None
        if is_visible is not None:
            check_callback("is_visible", is_visible, can_await=True)
            self._check = VisibilityCheck(self._commands, is_visible)
        self._subscriptions: dict[asyncio.AbstractEventLoop, Subscriptions] = {}

    async def next(self, counter: Counter, *, timeout_s: float | None = None) -> int:
        """Returns a number above all earlier ones. Use `write` if the counter has readers."""
        return await self._commands.within(timeout_s).next(counter)

    async def next_range(
        self, counter: Counter, count: int, *, timeout_s: float | None = None
    ) -> range:
        """Returns `count` consecutive numbers (1 to 1,000,000) above all earlier ones."""
        return await self._commands.within(timeout_s).next_range(counter, count)

    async def advance(self, counter: Counter, to: int, *, timeout_s: float | None = None) -> int:
        """Raises the counter to at least `to`, by up to 2^40 by default, and returns its value."""
        return await self._commands.within(timeout_s).advance(counter, to)

    async def stable(
        self, counter: Counter, after: int, *, wait_s: float = 0, timeout_s: float | None = None
    ) -> int:
        """Returns how far a reader may read. See `seqsvr.Client.stable`."""
        return await self._commands.within(timeout_s).stable(counter, after, wait_s)

    async def write(
        self,
        counter: Counter,
        store: Callable[[int], object],
        *,
        scope: BaseScope | None = None,
        independent: bool = False,
        timeout_s: float | None = None,
    ) -> int:
        """Does `write_many` for one counter."""
        check_callback("store", store, can_await=True)
        options: dict[str, Any] = {"independent": independent, "timeout_s": timeout_s}
        if scope is not None:  # A subclass may override write_many without this option.
            options["scope"] = scope
        (seq,) = await self.write_many([counter], lambda seqs: store(seqs[0]), **options)
        return seq

    async def write_many(
        self,
        counters: Sequence[Counter],
        store: Callable[[list[int]], object],
        *,
        scope: BaseScope | None = None,
        independent: bool = False,
        timeout_s: float | None = None,
    ) -> list[int]:
        """Does `seqsvr.Client.write_many`, and awaits `store` in the caller's task.

        A cancellation before `store` frees the numbers, and one after it still settles them. One
        during `store` lets them expire, because the commit may be under way. As after any error,
        write the record of a cancelled call again.
        """
        check_callback("store", store, can_await=True)
        commands, limiter = self._commands.within(timeout_s), self._limiter.get()
        write = Write(
            commands, limiter, self._check, counters, store, scope=scope, independent=independent
        )
        return await write.run()

    def transaction(
        self,
        begin: AbstractAsyncContextManager[T] | AbstractContextManager[T],
        *,
        independent: bool = False,
    ) -> Transaction[T]:
        """Does `seqsvr.Client.transaction`, with `async with`.

        A cancellation in the block rolls back and frees the numbers. One during the COMMIT lets
        them expire, and one after it still settles.
        """
        return Transaction(self._commands, begin, independent=independent, can_await=True)

    @overload
    def scope(self) -> Scope: ...
    @overload
    def scope(self, work: Callable[[Scope], Awaitable[T]]) -> Work[T]: ...
    def scope(self, work: Callable[[Scope], object] | None = None) -> object:
        """Does `seqsvr.Client.scope`, as `async with client.scope()` or `await client.scope(work)`.

        A cancellation inside the scope lets its numbers expire, and one after it still settles.
        """
        if work is None:
            return Scope(self._commands)
        check_callback("work", work, can_await=True)
        return Scope(self._commands)._run(work)

    async def reserve(self, counter: Counter, *, timeout_s: float | None = None) -> Reservation:
        """Does `reserve_many` for one counter."""
        return await self.reserve_many([counter], timeout_s=timeout_s)

    async def reserve_many(
        self, counters: Sequence[Counter], *, timeout_s: float | None = None
    ) -> Reservation:
        """Takes a number of 1 to 1,000 keys, or as many uids, for a transaction of your own."""
        return Reservation(await reserve(self._commands.within(timeout_s), counters, self._check))

    def follow(self, counter: Counter, cursor: int, *, early: bool = False) -> Reader:
        """Yields adjacent ranges from `cursor` on to `async for`. A new device starts at 0.

        All readers share one connection, and outlast any outage. With `early`, a range also comes
        whenever a record was committed behind one that is still being written. The loop raises
        CursorAheadError, a ValueError for an invalid counter or cursor, the error of a refused
        token, or UNAVAILABLE at a wrong cluster. It ends with `break`, or with `aclose` of the
        reader or the client.
        """
        loop = asyncio.get_running_loop()
        if loop not in self._subscriptions:
            forget_closed_loops(self._subscriptions)
            self._subscriptions[loop] = Subscriptions(self._commands)
        return Reader(self._subscriptions[loop], counter, cursor, early=early)

    async def aclose(self) -> None:
        """Ends this loop's readers, waits for settles that are under way, and disconnects."""
        if subscriptions := self._subscriptions.pop(asyncio.get_running_loop(), None):
            subscriptions.end_all()
        await self._io.close(self._commands.timeout_s)
        if self._failover:
            for io in await self._failover.stop():
                await io.close(self._commands.timeout_s)

    async def __aenter__(self) -> Client:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()


class Transaction(BaseTransaction, Generic[T]):
    """The context manager of `Client.transaction`. Tasks that start inside it inherit it."""

    async def __aenter__(self) -> T:
        return cast(T, await self._begin())

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await self._end(error)


class Scope(BaseScope):
    """The context manager of `Client.scope`. Tasks that start inside it inherit it."""

    async def __aenter__(self) -> Scope:
        self._enter()
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        await self._exit(error)


class Reservation(BaseReservation):
    """Numbers that readers wait for until `settle`, `cancel` or the write timeout."""

    async def settle(self, *, independent: bool = False) -> None:
        """Call it AFTER the commit. On LateError, store the record again under a new number."""
        await self._settle(independent=independent)

    async def cancel(self) -> None:
        """Call it only if the record certainly does not exist. It does nothing after `settle`."""
        await self._cancel()


class Reader:
    """The iterator of `Client.follow`. Unlike a generator, it survives a cancelled `anext`."""

    def __init__(
        self, subscriptions: Subscriptions, counter: Counter, cursor: int, *, early: bool
    ) -> None:
        self._subscriptions = subscriptions
        self._cursor = cursor
        self._early = early
        self._news = asyncio.Event()
        self._subscriber = subscriber = Subscriber(counter, self._news.set)
        subscriptions.add(subscriber, cursor)
        loop = asyncio.get_running_loop()

        def unsubscribe() -> None:
            if not loop.is_closed():
                loop.call_soon_threadsafe(subscriptions.end, subscriber)

        weakref.finalize(self, unsubscribe)  # `break` calls no method of the iterator.

    def __aiter__(self) -> Reader:
        return self

    async def __anext__(self) -> Range:
        subscriber = self._subscriber
        while not subscriber.has_ended:
            await self._news.wait()
            self._news.clear()
            try:
                new = await self._subscriptions.range_of(
                    subscriber, self._cursor, early=self._early
                )
            except asyncio.CancelledError:
                self._news.set()
                raise
            if new is not None:
                self._cursor = new.up_to
                return new
        raise subscriber.error or StopAsyncIteration

    async def aclose(self) -> None:
        """Ends the iteration."""
        self._subscriptions.end(self._subscriber)
