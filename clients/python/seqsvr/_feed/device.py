"""Serves one sync or follow. It learns the stable number, THEN raises the mark, and THEN reads."""

import contextlib
import math
import random
import time
from collections.abc import Awaitable
from contextvars import Context
from functools import partial
from typing import Any

from .. import _django
from .._errors import (
    ArgumentError,
    ClosedError,
    DeadlineError,
    SeqError,
    UsageError,
    checking,
    name_argument,
)
from .._scope import current_scope
from .._subscriptions import Subscriber
from .._transport.io import T
from .._waiting import Latch
from .counters import CONFIRM_EVERY_S
from .paging import Groups, Page, Paging, parse_seq
from .reads import Read
from .runtime import Job, Outcome
from .table import Cursor, Id, Table, check_seconds, copy_id, encode_id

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
        self._id = copy_id(id) if table.shared else id
        with checking("id"):
            self._key = encode_id(id)
        self._context = context
        self._is_sync = is_sync
        self._is_inline = is_sync and not table.can_await  # It now runs on the caller's thread.
        self._is_shared = table.shared
        self._marks = table.marks_on(self.runtime)
        self._subscriber = Subscriber(table.counter_of(id), self._wake)
        table.check_spelling(id, self._subscriber.counter)
        with checking("cursor"):
            self._start = parse_seq("a cursor", 0 if cursor is None else cursor)
        self._paging = Paging(self._start, page_size=table.page_size, early=table.early)
        self._latest = self._start  # The counter's highest number, as far as this device has heard.
        self._up_to = self._start  # The stable number, or the first cursor while that is higher.
        self._safe = self._start  # How far the cursor may go: `up_to`, or a lower mark.
        self._is_idle = False  # The counter stands at the cursor of this sync.
        self._has_hint = False  # A row may have been committed since the last read began.
        self._is_listening = False
        self._news: Latch[None] = Latch()
        self._mark_changed: Latch[None] = Latch()
        self._ended: Latch[SeqError | None] = Latch()
        self._own_error: SeqError | None = None  # It did not come from the subscription.
        self._backoff_s = BACKOFF_MIN_S
        self._retry_at = 0.0

    async def check_caller(self) -> None:
        is_test, is_atomic = await self.runtime.io.in_django_thread(
            lambda: (_django.is_in_test(), _django.is_in_transaction())
        )
        scope = self._context.get(current_scope)
        if is_test:
            self._marks = None  # The test's own transaction holds the lock that a raise needs.
            self._is_shared = False  # Only the test's own connection sees its rows.
        elif is_atomic or (scope and any(it._is_open for it in scope._chain)):
            advice = ". Under ATOMIC_REQUESTS, mark the view with transaction.non_atomic_requests"
            raise UsageError(
                "a feed must not be read inside a transaction or scope, "
                f"because an old snapshot can hide rows{advice if is_atomic else ''}"
            )

    async def sync(self, wait_s: float) -> Page:
        check_seconds("wait_s", wait_s, least=0)
        await self.check_caller()
        self._table.check_open()
        started_at, counter = time.monotonic(), self._subscriber.counter
        with checking("id"):
            self._up_to, latest = await self._table.counters.ask(counter, self._start)
        self._latest = latest or self._up_to
        # A new device reads anyway, in case its rows are above the counter.
        self._is_idle = self._start > 0 and latest == self._start
        self._subscriber.is_checked = True
        try:
            return await self._poll(started_at, wait_s)
        finally:
            if self._is_listening:
                self.end()

    async def _poll(self, started_at: float, wait_s: float) -> Page:
        while True:
            self._check_running()
            await self._advance()
            waited_s = time.monotonic() - started_at
            if self._safe > self._start or waited_s >= wait_s:
                if self._is_idle and not self._table.counters.take_sample():
                    return Page(rows=[], cursor=str(self._start), more=False)
                return await self._read()
            self.listen()
            if self._is_shared and self._is_inline:
                # A message would wake the callers' threads one by one, each for a read of its own.
                return await self._on_runtime(partial(self._poll, started_at, wait_s))
            if waited_s >= HOLD_BACK_S and self._expects_early_rows:
                page = await self._read()
                if page.rows:
                    return page
            until_s = min(HOLD_BACK_S, wait_s) if self._expects_early_rows else wait_s
            left_s = started_at + until_s - time.monotonic()
            await self._wait_any(left_s, self._news, self._mark_changed)

    def listen(self) -> None:
        if self.runtime.is_closed:
            self.end()
        elif not self._is_listening and self._is_running():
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
                    await self._wait_any(math.inf, self._news, self._mark_changed)
            except Exception as error:
                await self.fail(error)
        if self._ended.value:
            raise self._ended.value
        return None

    async def is_ready(self) -> bool:
        """Waits for the end of a backoff. Returns False once the follow has ended."""
        if (left_s := self._retry_at - time.monotonic()) > 0:
            await self._wait_any(left_s)
        return self._is_running()

    async def fail(self, error: Exception) -> None:
        """Begins a backoff, or ends the follow if a retry cannot help."""
        if isinstance(error, SeqError) and error.code == "INVALID_ARGUMENT":
            self._own_error = error
            self.end(error)
        if self._is_running():
            self._retry_at = time.monotonic() + self._backoff_s * random.uniform(0.5, 1)
            self._backoff_s = min(2 * self._backoff_s, BACKOFF_MAX_S)
            await self._table.report(self.runtime, error, self._id)

    def end(self, error: SeqError | None = None) -> None:
        self.runtime.subscriptions.end(self._subscriber, error)

    async def wait(self, latch: Latch[Any], limit_s: float) -> None:
        """Does `Io.wait`, but raises once the device has ended."""
        await self._wait_any(limit_s, latch)
        self._check_running()

    def _wait_any(self, limit_s: float, *latches: Latch[Any]) -> Awaitable[None]:
        wait = self.runtime.io.wait if self._is_inline else self.runtime.wait
        return wait(self._ended, limit_s, self._table.closed, *latches)

    def _check_running(self) -> None:
        if not self._is_running():
            raise self._ended.value or ClosedError("the client is closed")

    def _is_running(self) -> bool:
        """Any thread may close a feed, so each device ends itself."""
        if self._table.closed.is_set:
            self.end()
        return not self._ended.is_set

    def _wake(self) -> None:
        if not self._subscriber.has_ended:
            self._news.set(None)
        elif not self._ended.is_set:
            if (error := self._subscriber.error) and error is not self._own_error:
                name_argument(error, "id")
            # The client may have been closed too, before this device has noticed its closed feed.
            closed = ClosedError("the feed is closed") if self._table.closed.is_set else None
            self._ended.set(error or closed)

    @property
    def _expects_early_rows(self) -> bool:
        return self._has_hint and self._paging.accepts_early_rows

    async def _advance(self) -> None:
        """Learns how far the cursor may go."""
        if self._news.is_set:
            await self._take_news()
        # `safe` begins at the device's cursor, so that is never raised. It could lock writers out.
        if self._marks and self._up_to > self._safe:
            job = partial(self._marks.raise_to, self._id, self._key, self._up_to, self.wait)
            mark, self._mark_changed = await self._on_runtime(job)
            self._safe = max(self._safe, mark)
        else:
            self._safe = self._up_to

    async def _take_news(self) -> None:
        self._news = Latch()
        subscriber, subscriptions = self._subscriber, self.runtime.subscriptions
        job = partial(subscriptions.range_of, subscriber, self._up_to, early=True)
        try:
            new = await (job() if subscriber.is_checked else self.runtime.send(job))
        except BaseException:
            self._news.set(None)
            raise
        if new:
            self._up_to, self._has_hint, self._is_idle = new.up_to, True, False
            self._latest = max(self._latest, new.show_up_to)

    async def _on_runtime(self, job: Job[T]) -> T:
        """Runs a job that uses what devices share, which belongs to one thread or loop."""
        if not self._is_inline:
            return await job()
        outcome: Outcome[T] = Outcome()
        self._is_inline = False  # It stays so after a signal's exception, because the job runs on.
        self.runtime.spawn(outcome.capture(job))
        await self.runtime.io.wait(outcome, math.inf)  # The job has its own deadlines.
        self._is_inline = True
        return outcome.result()

    async def _read(self) -> Page:
        while True:
            groups, left_out = await self._scan()
            if (last := next(reversed(groups), 0)) > self._latest:
                await self._confirm(last)
            self._table.check_open()
            if page := self._paging.cut(groups, left_out, self._safe):
                self._has_hint = False
                return page

    async def _scan(self) -> tuple[Groups, int]:
        """Returns the rows for a page, and the first number whose rows may be missing, or 0.

        A store may cut its answers by size, so a short one ends the page only at `safe`. A further
        read adds no row above `safe`, which may be an edit of a collected one.
        """
        groups: Groups = {}
        after, row_count, last_sizes = self._paging.cursor, 0, None
        while result := await self._query(after):
            sizes = {seq: len(rows) for seq, rows in result.items()}
            if sizes == last_sizes:
                text = f"a read of {self._id!r} above {after} repeated its rows"
                self._table.warn(f"{text}: it must use `after`")
                break
            if (first := next(iter(result))) <= after:
                raise ArgumentError(f"read must return only rows above {after}, got {first}")
            if groups and (unsafe := next((seq for seq in result if seq > self._safe), 0)):
                return groups | {seq: rows for seq, rows in result.items() if seq < unsafe}, unsafe
            groups |= result
            after, last_sizes = next(reversed(result)), sizes
            row_count += sum(sizes.values())
            if row_count >= self._paging.limit:
                return groups, after  # The limit may have split the last number.
            if after >= self._safe:
                break
        return groups, 0

    async def _query(self, after: int) -> Groups:
        self._check_running()
        read = Read(self._table, self.runtime, self._id, self._key, after, self._paging.limit)
        if self._is_shared:
            return await self._on_runtime(partial(read.share, self.wait))
        if self._is_inline:
            return await read.run_inline(self.wait)
        start = partial(self.runtime.start, read.query, owns_connection=not self._is_sync)
        return await read.run(partial(self._context.run, start), self.wait)

    async def _confirm(self, seq: int) -> None:
        if self._table.counters.take_confirmation():
            job = partial(self._table.counters.confirm, self._id, self._subscriber.counter, seq)
            with contextlib.suppress(DeadlineError):  # The job still warns when it gets a thread.
                await (job() if self._is_inline else self.runtime.send(job, CONFIRM_EVERY_S))
