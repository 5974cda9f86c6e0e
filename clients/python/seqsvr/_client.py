"""The blocking client."""

import weakref
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager
from typing import Any, Self, cast, overload

import redis.asyncio
from redis import Redis

from ._callbacks import check_callback
from ._errors import LateCommitError, UsageError, or_valkey
from ._feed.blocking import Feed
from ._feed.runtime import ThreadRuntime
from ._feed.table import DEFAULT_CALLBACK_TIMEOUT_S, DEFAULT_CONCURRENCY, DEFAULT_PAGE_SIZE, Table
from ._limiter import Limiter
from ._scope import BaseScope
from ._transaction import BaseTransaction, Terms, run_transaction
from ._transport.blocking_io import BlockingIo, run
from ._transport.commands import DEFAULT_TIMEOUT_S, Commands, Counter
from ._transport.failover import Failover
from ._transport.guard import Guard
from ._transport.io import PerProcess
from ._visibility import IsVisible, VisibilityCheck
from ._writer import BaseReservation, Write, reserve, unwrap_result


class Client:
    """Safe for many threads, and across a fork. Its methods raise SeqError.

    It opens connections of its own, with the address, TLS and token of the Redis client, which
    may be one of valkey-py. Commands share 60 for each node, or `max_connections` if that is set.
    `timeout_s` (above 0, at most 86,400) limits each command, with connecting and all resends.
    Every method can override it. It does not limit `store`.

    `nodes` replaces that address with 1 to 32 nodes of one cluster: a list of "HOST:PORT", or a
    comma-separated string. The client then prefers the active node, and fails over when a node
    stops, crashes or freezes. An invalid list raises ValueError.

    The client keeps to the first cluster that it reaches, with its linked sets and restores, and
    raises UNAVAILABLE at any other server. `cluster` names that cluster in advance, by its id of
    32 hexadecimal digits. An invalid id raises ValueError.

    `is_visible(counter, seq)` tests your code in development. It runs in another thread before each
    settle, and tells within 2 s whether ANOTHER connection sees that number or a higher one.
    Otherwise the write, its scope or its Django transaction raises NotVisibleError.

    Writes, reserves and feeds raise INVALID_ARGUMENT for a key that contains a UUID with capitals,
    because each spelling is another counter. Set `allow_capital_uuids` if all use one spelling.
    """

    def __init__(
        self,
        connection: Redis,
        *,
        nodes: str | Iterable[str] | None = None,
        cluster: str | None = None,
        timeout_s: float = DEFAULT_TIMEOUT_S,
        is_visible: IsVisible | None = None,
        allow_capital_uuids: bool = False,
    ) -> None:
        if issubclass(type(connection), or_valkey(redis.asyncio.Redis)):
            raise UsageError("a redis.asyncio.Redis must be given to seqsvr.asyncio.Client")
        self.redis = connection
        guard = Guard(cluster)
        client = weakref.ref(self)  # The health checks must not keep a dropped client alive.

        def get_redis() -> Redis:
            nonlocal connection
            connection = getattr(client(), "redis", connection)
            return connection

        self._io = BlockingIo(get_redis, guard)
        self._failover = None
        if nodes is not None:
            self._failover = Failover(nodes, guard, lambda node: BlockingIo(get_redis, guard, node))
        self._commands = commands = Commands(
            self._io, guard, timeout_s, self._failover, allow_capital_uuids=allow_capital_uuids
        )
        self._limiter = PerProcess(Limiter)
        self._runtime = PerProcess(lambda: ThreadRuntime(commands))
        self._check = None
        if is_visible is not None:
            check_callback("is_visible", is_visible)
            self._check = VisibilityCheck(self._commands, is_visible)

    def next(self, counter: Counter, *, timeout_s: float | None = None) -> int:
        """Returns a number above all earlier ones. Use `write` if the counter has readers."""
        return run(self._commands.within(timeout_s).next(counter))

    def next_range(self, counter: Counter, count: int, *, timeout_s: float | None = None) -> range:
        """Returns `count` consecutive numbers (1 to 1,000,000) above all earlier ones."""
        return run(self._commands.within(timeout_s).next_range(counter, count))

    def advance(self, counter: Counter, to: int, *, timeout_s: float | None = None) -> int:
        """Raises the counter to at least `to`, by up to 2^40 by default, and returns its value."""
        return run(self._commands.within(timeout_s).advance(counter, to))

    def stable(
        self, counter: Counter, after: int, *, wait_s: float = 0, timeout_s: float | None = None
    ) -> int:
        """Returns how far a reader may read and save as its cursor, or `after` without news.

        Call it FIRST, then read (after, result] from your primary. It waits up to `wait_s` (0 to
        60, added to the timeout) for news. Raises CursorAheadError if `after` is above the counter.
        """
        return run(self._commands.within(timeout_s).stable(counter, after, wait_s))

    def write(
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
        check_callback("store", store)
        # A subclass may override write_many without these options.
        options: dict[str, Any] = {} if scope is None else {"scope": scope}
        if independent or timeout_s is not None:
            options |= {"independent": independent, "timeout_s": timeout_s}
        if repeatable is not False:
            options["repeatable"] = repeatable
        try:
            return self.write_many([counter], lambda seqs: store(seqs[0]), **options)[0]
        except LateCommitError as error:
            unwrap_result(error, counter)
            raise

    def write_many(
        self,
        counters: Sequence[Counter],
        store: Callable[[list[int]], object],
        *,
        scope: BaseScope | None = None,
        independent: bool = False,
        repeatable: bool = False,
        timeout_s: float | None = None,
    ) -> list[int]:
        """Numbers a record for 1 to 1,000 keys, or as many uids, so that no reader misses it.

        `store` runs once with a number for each counter, and should return after its commit. If
        that was late, the call raises LateCommitError. With `repeatable`, `store` runs again with
        higher numbers instead, so it must upsert by the record's id and KEEP THE HIGHER NUMBER.
        `RolledBack` frees the numbers. After any other error of this call, the record may exist
        without reaching readers: write it again.

        In `transaction` or a scope, `store` runs once and does not commit, and a late one raises
        LateError. `scope` overrides the inherited one. Inside a Django transaction, the numbers are
        settled after its commit, which raises LateCommitError if it came too late. Pass
        `independent` if `store` commits by itself inside either.

        Raises TypeError if `store` returns a coroutine or generator, and RESOURCE_EXHAUSTED before
        `store` runs if the database is too slow for further writes.
        """
        check_callback("store", store)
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
        return run(write.run())

    @overload
    def transaction[T](
        self, begin: AbstractContextManager[T], *, independent: bool = False, has_mark: bool = False
    ) -> Transaction[T]: ...
    @overload
    def transaction[T, R](
        self,
        begin: Callable[[], AbstractContextManager[T]],
        work: Callable[[T], R],
        *,
        independent: bool = False,
        has_mark: bool = False,
        repeatable: bool = False,
    ) -> R: ...
    def transaction(
        self,
        begin: object,
        work: Callable[[Any], object] | None = None,
        *,
        independent: bool = False,
        has_mark: bool = False,
        repeatable: bool = False,
    ) -> object:
        """Runs a block in your database's transaction, and settles its writes after the commit.

        Use `with client.transaction(Session.begin()) as session:`. Only `begin` may commit. Before
        it does, running writes are awaited, and the session is flushed if it can be. ExpiredError
        rolls back if a number has under a tenth of its time left.

        After an error in the block, no `store` starts, and the rollback frees the numbers. After a
        failed COMMIT or ROLLBACK they expire, except with SQLSTATE 40001 or 40P01. Raises
        LateCommitError if the COMMIT itself was late: do NOT repeat the transaction then.

        It joins a transaction or scope around it, unless `independent`. It has a scope's limits.
        Without one, it raises TypeError if `begin` is a savepoint of psycopg or SQLAlchemy.

        `client.transaction(Session.begin, work)` runs `work(session)` as the block, and returns its
        result. `repeatable` then declares that it has no effect outside its transaction. The
        outermost one runs up to five times, while it is certainly rolled back by ExpiredError, a
        serialization failure, a deadlock or the mark. `has_mark` declares that every table with
        numbers that it writes has the mark, so no commit is late.
        """
        terms = Terms(independent, has_mark, repeatable, can_await=False)
        if work is None:
            return Transaction(self._commands, begin, terms)
        return run(run_transaction(self._commands, begin, work, terms))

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
        """Returns the feed of one table, to share. Raises INVALID_ARGUMENT for an invalid option.

        `read(id, after, limit)` returns the first `limit` rows of `id` above `after`, ordered by
        number. It may return fewer, but must not split the rows of one number.
        An empty result MUST mean that no rows remain.
        `seq(row)` replaces a row's attribute or key `seq`.

        `read` runs in the caller's context, unless `shared` declares that it does not depend on who
        asks: NEVER set that under row-level security. Devices that wait for the same rows then
        share one read and its row objects, on a new thread and in an empty context.

        A cursor passes a recent number only with its row, and otherwise waits for about 12 s.
        `trust_settles` spares that wait to a feed that filters most rows, or has edits without
        `early`. Rows are then LOST unless `read` sees every write as soon as it is settled, which
        rules out replicas and transactions that seqsvr does not know.

        An id is a value of the counter column: a str, an int, bytes or a UUID. It is also the
        counter, unless `counter(id)` returns one. For a table with the mark, `raise_marks(batch)`
        calls `try_raise` in autocommit mode and returns `marks`, on up to 3 background threads.

        A page has `page_size` rows (1 to 10,000). Without `early`, rows arrive once and in order.
        Up to `concurrency` reads (1 to 1,000) run at once, and half of them for one id. A callback
        may wait for `timeout_s` (0.001 to 600), and then run as long before it loses its slot.
        Once 100 such calls have not returned (or 10 times `concurrency` reads, if that is more),
        or half as many for one id, new ones fail with RESOURCE_EXHAUSTED. `on_error(error, id)`
        gets each failure that the feed retries, in place of a logged warning.
        """
        table = Table(
            commands=self._commands,
            get_runtime=self._runtime.get,
            can_await=False,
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
    def scope[T](self, work: Callable[[Scope], T]) -> T: ...
    def scope(self, work: Callable[[Scope], object] | None = None) -> object:
        """Wraps ONE transaction, and settles its writes after the commit. Prefer `transaction`.

        Use `with client.scope():` around the transaction, or pass a function and get its result.
        `RolledBack` frees the numbers, and any other error lets them expire. A write beyond 10,000
        numbers raises RESOURCE_EXHAUSTED. Raises LateCommitError if the commit came too late.
        """
        if work is None:
            return Scope(self._commands)
        check_callback("work", work)
        scope = Scope(self._commands)
        try:
            return run(scope._run(work))
        finally:
            scope._abort()

    def reserve(self, counter: Counter, *, timeout_s: float | None = None) -> Reservation:
        """Does `reserve_many` for one counter."""
        return self.reserve_many([counter], timeout_s=timeout_s)

    def reserve_many(
        self, counters: Sequence[Counter], *, timeout_s: float | None = None
    ) -> Reservation:
        """Takes a number of 1 to 1,000 keys, or as many uids, for a transaction of your own."""
        return Reservation(run(reserve(self._commands.within(timeout_s), counters, self._check)))

    def close(self) -> None:
        """Ends feeds' follows, health checks and idle connections. A later call starts again."""
        if runtime := self._runtime.pop():
            runtime.close()
        for io in run(self._failover.stop()) if self._failover else [self._io]:
            io.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class Transaction[T](BaseTransaction):
    """The context manager of `Client.transaction`. Other threads pass it to writes as `scope`."""

    def __enter__(self) -> T:
        self._check_unused()
        try:
            return cast(T, run(self._begin()))
        except BaseException:
            self._abort()
            raise

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        try:
            run(self._end(error))
        finally:
            self._abort()


class Scope(BaseScope):
    """The context manager of `Client.scope`. Pass it to the writes of other threads."""

    def __enter__(self) -> Scope:
        self._check_unused()
        try:
            self._enter()
            return self
        except BaseException:
            self._abort()
            raise

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        try:
            run(self._exit(error))
        finally:
            self._abort()


class Reservation(BaseReservation):
    """Numbers that readers wait for until `settle`, `cancel` or the write timeout."""

    def settle(self, *, independent: bool = False) -> None:
        """Call it AFTER the commit. On LateError, save the record again under a new number.

        In a scope or a Django transaction it takes effect after the commit, unless `independent`.
        """
        run(self._settle(independent=independent))

    def cancel(self) -> None:
        """Call it only if the record certainly does not exist. It does nothing after `settle`."""
        run(self._cancel())
