"""The steps of a sync or follow.

It learns the stable number and the recent numbers, THEN raises the mark, and THEN reads.
"""

import math
import time
from collections.abc import Awaitable
from contextvars import Context
from enum import Enum, auto
from functools import partial
from typing import Any, Literal, cast

from .. import _django
from .._answer import Answer, RecentRange
from .._errors import (
    ClosedError,
    CursorAheadError,
    SeqError,
    UsageError,
    name_argument,
    naming,
)
from .._scope import current_scope
from .._subscriptions import Subscriber
from .._transport.commands import Counter
from .._waiting import Latch
from .counter_check import row_above_error
from .gaps import skip_end_ms
from .marks import Marks
from .owners import Question
from .paging import Page, Paging
from .position import Cursor, Position, Skip, restart_error
from .reads import Read
from .runtime import Job, Outcome, Runtime, Wait
from .scan import Groups, Scan
from .table import Id, Table, copy_id

FULL_SCAN_EVERY_S = 1
"""How often a device that waits behind a gap in vain checks that a short result is the end."""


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


class DeviceReader:
    """Reads one id for one device. `Poll`, `Push` or `BatchPoll` decides when it takes a step."""

    _unshared_mode = ReadMode.IN_REQUEST

    def __init__(
        self,
        table: Table,
        id: Id,
        cursor: Cursor,
        context: Context,
        parsed: tuple[str, Counter, Position] | None = None,
    ) -> None:
        self.runtime = table.get_runtime()
        self._table = table
        self.id = copy_id(id) if table.shared else id
        self._key, self._counter, self._position = parsed or table.parse(id, cursor)
        self._context = context
        may_block = self._unshared_mode is ReadMode.IN_REQUEST and not table.can_await
        self._runs_on = RunsOn.CALLER if may_block else RunsOn.RUNTIME
        self._read_mode = ReadMode.SHARED if table.shared else self._unshared_mode
        self._marks = table.marks_on(self.runtime)
        self._gaps = None if table.trust_settles else table.gaps.get()
        self._subscriber = Subscriber(self._counter, self._wake, wants_recent=True)
        self._start = self._position.cursor
        self._paging = self._new_paging()
        self._answer: Answer | None = None  # The one with the highest number.
        self._latest = self._start  # The counter's highest number, as far as this device has heard.
        self._up_to = self._start  # The stable number, or the first cursor while that is higher.
        self._safe = self._start  # How far the cursor may go: `up_to`, or a lower mark.
        self._purged = 0  # The highest purged number that the mark has reported.
        self._has_hint = False  # A row may have been committed since the last read.
        self._gap_due_at = math.inf  # When to read again, if a gap has stopped the last read.
        self._scanned_at = -math.inf
        self._is_listening = False
        self._news: Latch[None] = Latch()
        self._mark_changed: Latch[None] = Latch()
        self._ended: Latch[SeqError | None] = Latch()
        self._own_error: SeqError | None = None  # It did not come from the subscription.

    def _new_paging(self) -> Paging:
        return Paging(self._position, page_size=self._table.page_size, early=self._table.early)

    @property
    def question(self) -> Question:
        return self._counter, self._start

    @property
    def is_shared(self) -> bool:
        return self._read_mode is ReadMode.SHARED

    @property
    def is_idle(self) -> bool:
        """No row is above a cursor at which the counter stands."""
        return self._latest == self._start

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
    def next_number(self) -> Literal["old", "recent", "missing"]:
        """Whether the number after the first cursor is recent, and a read has missed its row."""
        seq = self._start + 1
        if not self._gaps or not any(it.first <= seq <= it.last for it in self._recent()):
            return "old"
        return "missing" if self._gaps.has_stopped(self._counter, self._start) else "recent"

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
        self._hear(answer)
        self._up_to, self._has_hint = answer.up_to, answer.latest > self._start
        self._subscriber.is_checked = True

    def _hear(self, answer: Answer) -> None:
        known = self._answer
        if not known or (answer.latest, answer.arrived_at) >= (known.latest, known.arrived_at):
            self._answer = answer
        self._latest = max(self._latest, answer.latest, answer.up_to)

    def _recent(self) -> list[RecentRange]:
        if not self._gaps or not self._answer:
            return []
        return self._gaps.recent_of(self._counter, self._answer)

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

    def _wait_until_due(self, until: float) -> Awaitable[None]:
        """Waits for news, for the next read at a gap, or until this monotonic time."""
        left_s = min(until, self._gap_due_at) - time.monotonic()
        return self._wait_any(left_s, self._news, self._mark_changed)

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

    @property
    def _may_move_now(self) -> bool:
        is_pausing = time.monotonic() < self._gap_due_at < math.inf
        return self._safe > self._paging.cursor and not is_pausing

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
        with naming(self.id):
            got, self._mark_changed = await marks.raise_to(self.id, self._key, self._up_to, wait)
        self._purged = max(self._purged, got.purged)
        if got.mark > self._safe:
            self._safe, self._gap_due_at = got.mark, math.inf

    async def _take_news(self) -> None:
        self._news = Latch()
        subscriber, subscriptions = self._subscriber, self.runtime.subscriptions
        job = partial(subscriptions.range_of, subscriber, self._up_to, early=True)
        try:
            new = await (job() if subscriber.is_checked else self.runtime.send(job))
        except BaseException:
            self._news.set(None)
            raise
        # The answer is taken AFTER the range, so it is at least as new.
        if not (answer := subscriptions.answer_of(subscriber)):
            return
        self._hear(answer)
        if new and (new.up_to > self._up_to or self._table.early):
            self._up_to, self._has_hint, self._gap_due_at = new.up_to, True, math.inf

    async def _on_runtime[T](self, job: Job[T]) -> T:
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

    async def read(self, *, is_waiting: bool = False) -> Page:
        """`is_waiting` says that the caller will read again if the page has nothing new."""
        with naming(self.id):
            while True:
                skip = self._paging.skip
                scan = await self._scan(skip, is_waiting=is_waiting)
                if scan.groups and scan.after > self._latest:
                    await self._require_allocated(scan.after)
                await self._ask_for_purge(scan)
                self._table.check_open()
                self._require_no_missed_purge()
                if page := self._paging.cut(scan, skip.until_ms if skip else self._skip_end(scan)):
                    break
        if self._gaps and self._paging.cursor > scan.cursor:
            has_row = scan.cursor + 1 in scan.groups
            if self._gaps.note_passed(self._counter, scan.cursor, has_row=has_row):
                self._table.commands.delays.note_gaps(self.id, have_rows_appeared=has_row)
        self._has_hint = False
        self._note_gap(scan, skip)
        return page

    async def _ask_for_purge(self, scan: Scan) -> None:
        """A purge between the raise and the read would otherwise go unseen."""
        if not self._marks or not self._answer:
            return
        is_next_recent = any(it.first <= self._paging.cursor + 1 for it in self._answer.named_now())
        if self._paging.may_pass_purge(scan, is_next_recent=is_next_recent):
            purged = await self._on_runtime(partial(self._marks.purged_of, self._key, self.wait))
            self._purged = max(self._purged, purged)

    def _require_no_missed_purge(self) -> None:
        if self._paging.has_missed_purge(self._purged, self._safe):
            raise restart_error(
                f"the rows of {self.id!a} were purged up to number {self._purged}, "
                f"but the cursor is {self._paging.cursor}"
            )

    def _skip_end(self, scan: Scan) -> int:
        return skip_end_ms(gap, self._answer) if self._answer and (gap := scan.gap) else 0

    def _note_gap(self, scan: Scan, skip: Skip | None) -> None:
        """Sets the time of the next read for a missing row.

        A read that has skipped rows has seen only the newest gaps.
        """
        due_at = time.monotonic() + skip.until_ms / 1000 - time.time() if skip else math.inf
        gap, first = scan.gap, self._paging.cursor + 1
        # The numbers beyond a full page are missing only because they were not read.
        if gap and (skip or gap.first == first) and self._gaps and self._answer:
            gap = gap._replace(first=first)
            due_at = min(due_at, self._gaps.note(self._counter, gap, self._answer))
        self._gap_due_at = due_at

    async def _scan(self, skip: Skip | None, *, is_waiting: bool) -> Scan:
        paging = self._paging
        scan = Scan(
            cursor=skip.up_to if skip else paging.cursor,
            limit=paging.limit,
            safe=self._safe,
            recent=self._recent(),
            latest=self._latest,
        )
        while not scan.add(await self._query(scan.after)):
            may_skip = is_waiting and time.monotonic() - self._scanned_at < FULL_SCAN_EVERY_S
            if may_skip and scan.gap and paging.finds_nothing_new(scan):
                return scan
        self._scanned_at = time.monotonic()
        return scan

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

    async def _require_allocated(self, seq: int) -> None:
        """A row may be newer than the last answer, so the owner judges it as it does a cursor."""
        job = partial(self._table.owners.ask, self._counter, seq)
        try:
            answer = await (job() if self._runs_on is RunsOn.CALLER else self.runtime.send(job))
        except CursorAheadError:
            raise row_above_error(self.id, self._counter, seq=seq, latest=self._latest) from None
        self._latest = max(seq, answer.latest)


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
