"""The client for asyncio, over redis.asyncio. Any of its calls may be cancelled."""

import asyncio
import weakref
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any, Self, cast, overload

import redis.asyncio

from ._callbacks import check_callback
from ._context import callers_context
from ._endpoint.exchange import Access, Rules
from ._endpoint.frameworks import AsyncEndpoint
from ._errors import LateCommitError, SeqError, UsageError, or_valkey
from ._feed.batch_poll import BatchPoll, Cursors
from ._feed.grouped_follow import Group, GroupedFollow
from ._feed.paging import Page
from ._feed.poll import poll
from ._feed.position import Cursor
from ._feed.present import Present
from ._feed.push import Push
from ._feed.results import SyncManyResult
from ._feed.runtime import LoopRuntime
from ._feed.table import (
    DEFAULT_CALLBACK_TIMEOUT_S,
    DEFAULT_CONCURRENCY,
    DEFAULT_PAGE_SIZE,
    Id,
    Table,
)
from ._limiter import Limiter
from ._scope import BaseScope
from ._subscriptions import Range, Subscriber, Subscriptions
from ._transaction import BaseTransaction, Terms, run_transaction
from ._transport.async_io import AsyncIo, forget_closed_loops
from ._transport.commands import DEFAULT_TIMEOUT_S, Commands, Counter
from ._transport.failover import Failover
from ._transport.guard import Guard
from ._transport.io import PerProcess, Work
from ._visibility import IsVisible, VisibilityCheck
from ._writer import BaseReservation, Write, reserve, unwrap_result

type Manager[T] = AbstractAsyncContextManager[T] | AbstractContextManager[T]

__all__ = ["Client", "Feed", "Follow", "Reader", "Reservation", "Scope", "Transaction"]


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
        allow_capital_uuids: bool = False,
    ) -> None:
        pool = getattr(connection, "connection_pool", None)
        if not isinstance(pool, or_valkey(redis.asyncio.ConnectionPool)):
            raise UsageError(f"connection must be a redis.asyncio.Redis, got {type(connection)}")
        guard = Guard(cluster)
        self._io = AsyncIo(pool, guard)
        self._failover = None
        if nodes is not None:
            self._failover = Failover(nodes, guard, lambda target: AsyncIo(pool, guard, target))
        self._commands = Commands(
            self._io, guard, timeout_s, self._failover, allow_capital_uuids=allow_capital_uuids
        )
        self._limiter = PerProcess(Limiter)
        self._check = None
        if is_visible is not None:
            check_callback("is_visible", is_visible, can_await=True)
            self._check = VisibilityCheck(self._commands, is_visible)
        self._runtimes: dict[asyncio.AbstractEventLoop, LoopRuntime] = {}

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
        repeatable: bool = False,
        timeout_s: float | None = None,
    ) -> int:
        """Does `write_many` for one counter."""
        check_callback("store", store, can_await=True)
        options: dict[str, Any] = {"independent": independent, "timeout_s": timeout_s}
        if scope is not None:  # A subclass may override write_many without this option.
            options["scope"] = scope
        if repeatable is not False:
            options["repeatable"] = repeatable
        try:
            (seq,) = await self.write_many([counter], lambda seqs: store(seqs[0]), **options)
        except LateCommitError as error:
            unwrap_result(error, counter)
            raise
        return seq

    async def write_many(
        self,
        counters: Sequence[Counter],
        store: Callable[[list[int]], object],
        *,
        scope: BaseScope | None = None,
        independent: bool = False,
        repeatable: bool = False,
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
            commands,
            limiter,
            self._check,
            counters,
            store,
            scope=scope,
            independent=independent,
            repeatable=repeatable,
        )
        return await write.run()

    @overload
    def transaction[T](
        self, begin: Manager[T], *, independent: bool = False, has_mark: bool = False
    ) -> Transaction[T]: ...
    @overload
    def transaction[T, R](
        self,
        begin: Callable[[], Manager[T]],
        work: Callable[[T], Awaitable[R]],
        *,
        independent: bool = False,
        has_mark: bool = False,
        repeatable: bool = False,
    ) -> Work[R]: ...
    def transaction(
        self,
        begin: object,
        work: Callable[[Any], object] | None = None,
        *,
        independent: bool = False,
        has_mark: bool = False,
        repeatable: bool = False,
    ) -> object:
        """Does `seqsvr.Client.transaction`, with `async with`, or with `await` if there is `work`.

        A cancellation in the block rolls back and frees the numbers. One during the COMMIT lets
        them expire, and one after it still settles.
        """
        terms = Terms(independent, has_mark, repeatable, can_await=True)
        if work is None:
            return Transaction(self._commands, begin, terms)
        return run_transaction(self._commands, begin, work, terms)

    def feed(
        self,
        read: Callable[[Any, int, int], object],
        raise_marks: Callable[[str], object] | None = None,
        counter: Callable[[Any], Counter] | None = None,
        *,
        seq: Callable[[Any], object] | None = None,
        page_size: int = DEFAULT_PAGE_SIZE,
        early: bool = True,
        shared: bool = False,
        trust_settles: bool = False,
        concurrency: int = DEFAULT_CONCURRENCY,
        timeout_s: float = DEFAULT_CALLBACK_TIMEOUT_S,
        on_error: Callable[[Exception, Any], object] | None = None,
    ) -> Feed:
        """Does `seqsvr.Client.feed`. `read`, `raise_marks` and `on_error` may return awaitables.

        They run in tasks of the caller's loop, so they must not block, and are cancelled after
        `timeout_s`. `read` may also return an async iterable, such as a QuerySet. With `shared`,
        only the devices of one loop share a read, and a cancelled device does not cancel it.
        """
        table = Table(
            commands=self._commands,
            get_runtime=self._runtime,
            can_await=True,
            read=read,
            raise_marks=raise_marks,
            counter=counter,
            seq=seq,
            page_size=page_size,
            early=early,
            shared=shared,
            trust_settles=trust_settles,
            concurrency=concurrency,
            timeout_s=timeout_s,
            on_error=on_error,
        )
        return Feed(table)

    @overload
    def scope(self) -> Scope: ...
    @overload
    def scope[T](self, work: Callable[[Scope], Awaitable[T]]) -> Work[T]: ...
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
        return Reader(self._runtime().subscriptions, counter, cursor, early=early)

    def _runtime(self) -> LoopRuntime:
        loop = asyncio.get_running_loop()
        if loop not in self._runtimes:
            forget_closed_loops(self._runtimes)
            self._runtimes[loop] = LoopRuntime(self._commands)
        return self._runtimes[loop]

    async def aclose(self) -> None:
        """Ends this loop's readers, waits for settles that are under way, and disconnects."""
        if runtime := self._runtimes.pop(asyncio.get_running_loop(), None):
            runtime.close()
        await self._io.close(self._commands.timeout_s)
        if self._failover:
            for io in await self._failover.stop():
                await io.close(self._commands.timeout_s)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()


class Transaction[T](BaseTransaction):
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
        """Call it AFTER the commit. On LateError, save the record again under a new number."""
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
        _call_when_dropped(self, lambda: subscriptions.end(subscriber))

    def __aiter__(self) -> Self:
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


class Feed:
    """Has the cursors, limits and errors of `seqsvr.Feed`. `Client.feed` makes it."""

    def __init__(self, table: Table) -> None:
        self._table = table
        self._open_groups: dict[object, Group] = {}

    async def sync(self, id: Id, cursor: Cursor = None, wait_s: float = 0) -> Page:
        """Does `seqsvr.Feed.sync`, and also raises TIMEOUT if `read` runs too long."""
        return await poll(self._table, id, cursor, wait_s)

    async def sync_many(self, cursors: Cursors) -> SyncManyResult:
        """Does `seqsvr.Feed.sync_many`. An id also fails with TIMEOUT if `read` runs too long."""
        return await BatchPoll(self._table, callers_context()).run(cursors)

    async def present(self, id: Id) -> str:
        """Does `seqsvr.Feed.present`."""
        return await Present(self._table, id, None, callers_context()).run()

    def follow(self, id: Id, cursor: Cursor = None) -> Follow:
        """Yields a page to `async for` whenever there are new rows or a new cursor.

        It reads only when the next page is asked for, and outlasts outages of seqsvr and of the
        database. It ends with `break`, or with `aclose` of the follow or the client.
        """
        return Follow(self._table, id, cursor, self._open_groups)

    def endpoint(
        self,
        authorize: Callable[[Any], Awaitable[Access | None] | Access | None],
        to_json: Callable[[Any, Access], object],
    ) -> AsyncEndpoint:
        """Does `seqsvr.Feed.endpoint`. `authorize` may be async, for the feed's `timeout_s`."""
        return AsyncEndpoint(Rules(self._table, authorize, to_json))

    def close(self) -> None:
        """Does `seqsvr.Feed.close`, for all event loops. The loop of each follow raises CLOSED."""
        self._table.closed.set(None)


class Follow:
    """The iterator of `Feed.follow`. Unlike a generator, it survives a cancelled `anext`."""

    def __init__(self, table: Table, id: Id, cursor: Cursor, groups: dict[object, Group]) -> None:
        self._lock = asyncio.Lock()
        self._device: Push | SeqError
        try:
            terms = table, id, cursor, callers_context()
            self._device = device = GroupedFollow(*terms, groups) if table.shared else Push(*terms)
            _call_when_dropped(self, device.end)
        except SeqError as error:
            self._device = error  # The loop raises it, as that of a Reader does.

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Page:
        if isinstance(device := self._device, SeqError):
            raise device
        async with self._lock:
            await device.check_caller()
            device.listen()
            if page := await device.next():
                return page
        raise StopAsyncIteration

    async def aclose(self) -> None:
        """Ends the iteration."""
        if isinstance(self._device, Push):
            self._device.end()


def _call_when_dropped(iterator: object, end: Callable[[], None]) -> None:
    """`break` calls no method of an iterator."""
    loop = asyncio.get_running_loop()

    def schedule() -> None:
        if not loop.is_closed():
            loop.call_soon_threadsafe(end)

    weakref.finalize(iterator, schedule)
