"""Serves one sync or follow. It learns the stable number, THEN raises the mark, and THEN reads."""

import math
import random
import time
from collections.abc import AsyncIterable, Iterable, Mapping
from contextvars import Context
from functools import partial
from itertools import islice
from typing import Any, cast

from . import _django
from ._errors import ArgumentError, ClosedError, SeqError, TryAgainError, UsageError
from ._feed_marks import Marks
from ._feed_paging import Page, Paging, Row, parse_seq, seq_of
from ._feed_runtime import result_of
from ._feed_table import WAIT_MAX_S, Cursor, Id, Table, check_seconds, encode_id
from ._scope import current_scope
from ._subscriptions import Subscriber
from ._waiting import Latch

HOLD_BACK_S = 1
"""A waiting sync holds an unmoved cursor back, because the device would ask again immediately."""
BACKOFF_MIN_S = 0.2
BACKOFF_MAX_S = 5


class Device:
    def __init__(
        self, table: Table, id: Id, cursor: Cursor, context: Context, *, is_sync: bool = False
    ) -> None:
        self.runtime = table.get_runtime()
        self._table = table
        self._id = id
        self._key = encode_id(id)
        self._context = context
        self._is_sync = is_sync
        self._is_inline = is_sync and not table.can_await  # It runs on the caller's thread.
        self._marks = table.marks_on(self.runtime)
        self._subscriber = Subscriber(table.counter_of(id), self._wake)
        self._start = parse_seq("a cursor", 0 if cursor is None else cursor)
        self._paging = Paging(
            self._start, page_size=table.page_size, early=table.early, seq=table.seq or seq_of
        )
        self._up_to = self._start  # The stable number, or the first cursor while that is higher.
        self._safe = self._start  # How far the cursor may go: `up_to`, or a lower mark.
        self._has_hint = False  # A row may have been committed since the last read began.
        self._is_listening = False
        self._news: Latch[None] = Latch()
        self._mark_changed: Latch[None] = Latch()
        self._ended: Latch[None] = Latch()
        self._backoff_s = BACKOFF_MIN_S
        self._retry_at = 0.0

    async def check_caller(self) -> None:
        is_test, is_atomic = await self.runtime.io.in_django_thread(
            lambda: (_django.is_in_test(), _django.is_in_transaction())
        )
        scope = self._context.get(current_scope)
        if is_test:
            self._marks = None  # The test's own transaction holds the lock that a raise needs.
        elif is_atomic or (scope and any(it._is_open for it in scope._chain)):
            advice = ". Under ATOMIC_REQUESTS, mark the view with transaction.non_atomic_requests"
            raise UsageError(
                "a feed must not be read inside a transaction or scope, "
                f"because an old snapshot can hide rows{advice if is_atomic else ''}"
            )

    async def sync(self, wait_s: float) -> Page:
        check_seconds("wait_s", wait_s, least=0)
        await self.check_caller()
        started_at = time.monotonic()
        self._up_to = await self._table.commands.stable(self._subscriber.counter, self._start)
        self._subscriber.is_checked = True
        try:
            while True:
                await self._advance()
                waited_s = time.monotonic() - started_at
                if self._safe > self._start or waited_s >= wait_s:
                    return await self._read()
                self.listen()
                if waited_s >= HOLD_BACK_S and self._expects_early_rows:
                    page = await self._read()
                    if page.rows:
                        return page
                until_s = min(HOLD_BACK_S, wait_s) if self._expects_early_rows else wait_s
                left_s = started_at + until_s - time.monotonic()
                await self._wait_any([self._news, self._mark_changed], left_s)
        finally:
            if self._is_listening:
                self.end()

    def listen(self) -> None:
        if self.runtime.is_closed:
            self.end()
        elif not self._is_listening and not self._ended.is_set:
            self._is_listening = True
            self.runtime.subscriptions.add(self._subscriber, self._start)

    async def next(self) -> Page | None:
        """Returns the next page of a follow, or None once it has ended. It may be cancelled."""
        paging = self._paging
        while await self.is_ready():
            try:
                await self._advance()
                after = paging.cursor
                if self._safe > after or self._expects_early_rows or paging.has_rest:
                    page = await self._read()
                    self._backoff_s = BACKOFF_MIN_S
                    if page.rows or paging.cursor > after:
                        return page
                else:
                    await self._wait_any([self._news, self._mark_changed], math.inf)
            except Exception as error:
                await self.fail(error)
        if self._subscriber.error:
            raise self._subscriber.error
        return None

    async def is_ready(self) -> bool:
        """Waits for the end of a backoff. Returns False once the follow has ended."""
        if (left_s := self._retry_at - time.monotonic()) > 0:
            await self.runtime.wait(self._ended, left_s)
        return not self._ended.is_set

    async def fail(self, error: Exception) -> None:
        """Begins a backoff, or ends the follow if a retry cannot help."""
        if isinstance(error, SeqError) and error.code == "INVALID_ARGUMENT":
            self.end(error)
        if not self._ended.is_set:
            self._retry_at = time.monotonic() + self._backoff_s * random.uniform(0.5, 1)
            self._backoff_s = min(2 * self._backoff_s, BACKOFF_MAX_S)
            await self._table.report(self.runtime, error, self._id)

    def end(self, error: SeqError | None = None) -> None:
        self.runtime.subscriptions.end(self._subscriber, error)

    async def wait(self, latch: Latch[Any], limit_s: float) -> None:
        """Does `Io.wait`, but raises once the device has ended."""
        await self._wait_any([latch], limit_s)

    async def _wait_any(self, latches: list[Latch[Any]], limit_s: float) -> None:
        first: Latch[None] = Latch()
        latches, wake = [*latches, self._ended], partial(first.set, None)
        wait = self.runtime.io.wait if self._is_inline else self.runtime.wait
        try:
            for latch in latches:
                latch.wakers.add(wake)
            if not any(latch.is_set for latch in latches):
                await wait(first, max(0, limit_s))
        finally:
            for latch in latches:
                latch.wakers.discard(wake)
        if self._ended.is_set:
            raise self._subscriber.error or ClosedError("the client is closed")

    def _wake(self) -> None:
        (self._ended if self._subscriber.has_ended else self._news).set(None)

    @property
    def _expects_early_rows(self) -> bool:
        return self._has_hint and self._paging.accepts_early_rows

    async def _advance(self) -> None:
        """Learns how far the cursor may go."""
        if self._news.is_set:
            await self._take_news()
        # `safe` begins at the device's cursor, so that is never raised. It could lock writers out.
        if self._marks and self._up_to > self._safe:
            await self._raise(self._marks, self._up_to)
        else:
            self._safe = self._up_to

    async def _take_news(self) -> None:
        self._news = Latch()
        subscriber, subscriptions = self._subscriber, self.runtime.subscriptions
        job = partial(subscriptions.range_of, subscriber, self._up_to, early=self._table.early)
        try:
            new = await (job() if subscriber.is_checked else self.runtime.send(job))
        except BaseException:
            self._news.set(None)
            raise
        if new:
            self._up_to, self._has_hint = new.up_to, True

    async def _raise(self, marks: Marks, up_to: int) -> None:
        outcome: Latch[tuple[int, Latch[None]] | Exception] = Latch()

        async def work() -> None:
            try:
                outcome.set(await marks.raise_to(self._id, self._key, up_to))
            except Exception as error:
                outcome.set(error)

        self.runtime.spawn(work())
        while not outcome.is_set:  # The raise has its own deadlines.
            await self.wait(outcome, WAIT_MAX_S)
        if isinstance(outcome.value, Exception):
            raise outcome.value
        mark, self._mark_changed = outcome.value
        self._safe = max(self._safe, mark)

    async def _read(self) -> Page:
        while True:
            if page := self._paging.cut(await self._query_in_turn(), self._safe):
                self._has_hint = False
                return page

    async def _query_in_turn(self) -> dict[int, list[Row]]:
        turns, limit_s = self._table.turns.get(), self._table.timeout_s
        turn: Latch[None] = Latch()
        future = None
        try:
            turns.join(self._key, turn)
            await self.wait(turn, limit_s)
            if not turn.is_set:
                raise TryAgainError(f"read could not start within {limit_s} s")
            if self._is_inline:
                return await self._query()
            future = self._context.run(
                self.runtime.start, self._query, owns_connection=not self._is_sync
            )
            return cast(dict[int, list[Row]], await result_of("read", future, self.wait, limit_s))
        finally:
            if future and not future.done():  # The database may still be working on it.
                future.add_done_callback(lambda _: turns.leave(self._key, turn))
            else:
                turns.leave(self._key, turn)

    async def _query(self) -> dict[int, list[Row]]:
        """A lazy result or row runs its query only when it is used, so that happens here too."""
        table, paging = self._table, self._paging
        result = table.read(self._id, paging.cursor, paging.limit)
        rows = await self.runtime.io.resolve(result, table.timeout_s)
        if table.can_await and isinstance(rows, AsyncIterable):
            rows = [row async for row in rows]
        if not isinstance(rows, Iterable) or isinstance(rows, str | bytes | Mapping):
            raise ArgumentError(f"read must return an iterable of rows, got {type(rows)}")
        return paging.group(list(islice(rows, paging.limit + 1)))
