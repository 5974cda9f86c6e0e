"""The steps of a sync or follow: learn the stable number, THEN raise the mark, and THEN read."""

import contextlib
import math
from collections.abc import Awaitable
from contextvars import Context
from enum import Enum, auto
from functools import partial
from typing import Any, cast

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
from .counter_check import CONFIRM_EVERY_S
from .marks import Marks
from .owners import Answer, Question
from .paging import Groups, Page, Paging, parse_seq
from .reads import Read
from .runtime import Job, Outcome, Runtime, Wait
from .table import Cursor, Id, Table, copy_id, encode_id


class RunsOn(Enum):
    """Where the steps of a reader run at the moment."""

    CALLER = auto()
    """On the thread that called a blocking sync, which they may block."""
    RUNTIME = auto()
    """On the event loop, or on the thread that a blocking client's devices share."""


class ReadMode(Enum):
    SHARED = auto()
    """A read serves all devices that wait for the same rows, in no caller's context."""
    IN_REQUEST = auto()
    """A read runs in the context of a sync, whose request releases its Django connection."""
    AFTER_REQUEST = auto()
    """A read runs in the context that began a follow, and must release its connection itself."""


class Heard(Enum):
    """What a reader has heard about its counter since its last read."""

    NOTHING = auto()
    IDLE = auto()
    """The counter stands at the cursor, so no row is above it."""
    HINT = auto()
    """A row may have been committed."""


class DeviceReader:
    """Reads one id for one device. `Poll`, `Push` or `BatchPoll` decides when it takes a step."""

    _unshared_mode = ReadMode.IN_REQUEST

    def __init__(self, table: Table, id: Id, cursor: Cursor, context: Context) -> None:
        self.runtime = table.get_runtime()
        self._table = table
        self.id = copy_id(id) if table.shared else id
        with checking("id"):
            self._key = encode_id(id)
        self._context = context
        may_block = self._unshared_mode is ReadMode.IN_REQUEST and not table.can_await
        self._runs_on = RunsOn.CALLER if may_block else RunsOn.RUNTIME
        self._read_mode = ReadMode.SHARED if table.shared else self._unshared_mode
        self._marks = table.marks_on(self.runtime)
        self._subscriber = Subscriber(table.counter_of(id), self._wake)
        table.check_spelling(id, self._subscriber.counter)
        with checking("cursor"):
            self._start = parse_seq("a cursor", 0 if cursor is None else cursor)
        self._paging = Paging(self._start, page_size=table.page_size, early=table.early)
        self._latest = self._start  # The counter's highest number, as far as this device has heard.
        self._up_to = self._start  # The stable number, or the first cursor while that is higher.
        self._safe = self._start  # How far the cursor may go: `up_to`, or a lower mark.
        self._heard = Heard.NOTHING
        self._is_listening = False
        self._news: Latch[None] = Latch()
        self._mark_changed: Latch[None] = Latch()
        self._ended: Latch[SeqError | None] = Latch()
        self._own_error: SeqError | None = None  # It did not come from the subscription.

    @property
    def question(self) -> Question:
        return self._subscriber.counter, self._start

    @property
    def is_idle(self) -> bool:
        return self._heard is Heard.IDLE

    @property
    def has_stable_news(self) -> bool:
        return self._up_to > self._start

    @property
    def needs_raise(self) -> bool:
        """A device's own cursor is never raised, because that could lock writers out."""
        return self._marks is not None and self._up_to > self._safe

    @property
    def can_move(self) -> bool:
        """Whether the stable number and the mark are both above the first cursor."""
        return self._safe > self._start

    @property
    def has_moved(self) -> bool:
        return self._paging.cursor > self._start

    async def check_caller(self) -> None:
        if await check_caller(self.runtime, self._context):
            self.stay_in_test()

    def stay_in_test(self) -> None:
        """Adapts to a test of Django that never commits."""
        self._marks = None  # The test's own transaction holds the lock that a raise needs.
        self._read_mode = self._unshared_mode  # Only the test's own connection sees its rows.

    def note_answer(self, answer: Answer) -> None:
        self._up_to, self._latest = answer.up_to, answer.latest
        self._heard = Heard.IDLE if answer.latest == self._start else Heard.NOTHING
        self._subscriber.is_checked = True

    def listen(self) -> None:
        if self.runtime.is_closed:
            self.end()
        elif not self._is_listening and self._is_running():
            self._is_listening = True
            self.runtime.subscriptions.add(self._subscriber, self._start)

    def end(self, error: SeqError | None = None) -> None:
        self._own_error = error or self._own_error
        self.runtime.subscriptions.end(self._subscriber, error)

    async def wait(self, latch: Latch[Any], limit_s: float) -> None:
        """Does `Io.wait`, but raises once the device has ended."""
        await self._wait_any(limit_s, latch)
        self._check_running()

    def _wait_any(self, limit_s: float, *latches: Latch[Any]) -> Awaitable[None]:
        wait = self.runtime.io.wait if self._runs_on is RunsOn.CALLER else self.runtime.wait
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
        return self._heard is Heard.HINT and self._paging.accepts_early_rows

    async def advance(self) -> None:
        """Learns how far the cursor may go."""
        if self._news.is_set:
            await self._take_news()
        if self.needs_raise:
            await self._on_runtime(partial(self.raise_mark, self.wait))
        else:
            self._safe = self._up_to

    async def raise_mark(self, wait: Wait) -> None:
        """It must run on the runtime's thread or loop, and only if `needs_raise`."""
        marks = cast(Marks, self._marks)
        mark, self._mark_changed = await marks.raise_to(self.id, self._key, self._up_to, wait)
        self._safe = max(self._safe, mark)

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
            self._up_to, self._heard = new.up_to, Heard.HINT
            self._latest = max(self._latest, new.show_up_to)

    async def _on_runtime(self, job: Job[T]) -> T:
        """Runs a job that uses what devices share, which belongs to one thread or loop."""
        if self._runs_on is RunsOn.RUNTIME:
            return await job()
        outcome: Outcome[T] = Outcome()
        # It stays so after a signal's exception, because the job runs on.
        self._runs_on = RunsOn.RUNTIME
        self.runtime.spawn(outcome.capture(job))
        await self.runtime.io.wait(outcome, math.inf)  # The job has its own deadlines.
        self._runs_on = RunsOn.CALLER
        return outcome.result()

    async def read(self) -> Page:
        while True:
            groups, left_out = await self._scan()
            if (last := next(reversed(groups), 0)) > self._latest:
                await self._confirm(last)
            self._table.check_open()
            if page := self._paging.cut(groups, left_out, self._safe):
                self._heard = Heard.NOTHING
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
                text = f"a read of {self.id!r} above {after} repeated its rows"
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
        read = Read(self._table, self.runtime, self.id, self._key, after, self._paging.limit)
        if self._read_mode is ReadMode.SHARED:
            return await self._on_runtime(partial(read.share, self.wait))
        if self._runs_on is RunsOn.CALLER:
            return await read.run_inline(self.wait)
        owns_connection = self._read_mode is ReadMode.AFTER_REQUEST
        start = partial(self.runtime.start, read.query, owns_connection=owns_connection)
        return await read.run(partial(self._context.run, start), self.wait)

    async def _confirm(self, seq: int) -> None:
        if self._table.check.take_confirmation():
            job = partial(self._table.check.confirm, self.id, self._subscriber.counter, seq)
            with contextlib.suppress(DeadlineError):  # The job still warns when it gets a thread.
                may_block = self._runs_on is RunsOn.CALLER
                await (job() if may_block else self.runtime.send(job, CONFIRM_EVERY_S))


async def check_caller(runtime: Runtime, context: Context) -> bool:
    """Raises inside a transaction. Returns whether the caller is a test that never commits."""
    is_test, is_atomic = await runtime.io.in_django_thread(
        lambda: (_django.is_in_test(), _django.is_in_transaction())
    )
    scope = context.get(current_scope)
    if not is_test and (is_atomic or (scope and any(it._is_open for it in scope._chain))):
        advice = ". Under ATOMIC_REQUESTS, mark the view with transaction.non_atomic_requests"
        raise UsageError(
            "a feed must not be read inside a transaction or scope, "
            f"because an old snapshot can hide rows{advice if is_atomic else ''}"
        )
    return is_test
