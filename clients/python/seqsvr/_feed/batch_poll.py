"""Serves one sync_many. It takes each id through the steps of a sync, and decides which to read."""

import contextlib
import math
import random
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextvars import Context
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Any

from .._errors import ArgumentError, ClosedError, SeqError, checking, name_argument
from .._subscriptions import input_error
from .._transport.commands import Counter
from .device_reader import DeviceReader, check_caller
from .owners import QUESTIONS_MAX, Question
from .position import Cursor
from .results import IdFailure, IdPage, SyncManyResult
from .runtime import Outcome
from .table import Id, Table

SYNC_IDS_MAX = 10_000
READ_IDS_MAX = 100
"""One call reads this many ids, apart from those that it finds behind a gap.

It also raises this many marks at a time, and ends after as many failed raises.
"""
READ_TIMEOUTS_MAX = 3
"""No read starts once the reads have taken this many of the feed's timeouts, as in an outage."""
UID_MAX = 2**64 - 1

Cursors = Mapping[Any, Cursor] | Iterable[tuple[Id, Cursor]]
_Asked = tuple[Id, Cursor, Question]


@dataclass
class _Allowance:
    reads_left: int
    rows_left: int

    @property
    def is_used_up(self) -> bool:
        return self.reads_left <= 0 or self.rows_left <= 0


class BatchPoll:
    def __init__(self, table: Table, context: Context) -> None:
        self._table = table
        self._context = context
        self._runtime = table.get_runtime()
        self._movable: list[DeviceReader] = []  # Their cursors can move after their raises.
        self._uncertain: list[DeviceReader] = []  # They need the row of a recent number.
        self._unmoved: list[DeviceReader] = []
        self._has_idle_reader = False
        self._errors: list[IdFailure] = []
        self._failed_raise_count = 0

    async def run(self, cursors: Cursors) -> SyncManyResult:
        with checking("cursor"):
            pairs = _pairs_of(cursors)
        is_test = await check_caller(self._runtime, self._context)
        self._table.check_open()
        # With a fixed start, busy ids at the front would fill every call.
        start = random.randrange(len(pairs) or 1)
        has_unasked = await self._ask_and_raise(pairs[start:] + pairs[:start], is_test=is_test)
        selected = self._select()
        pages, has_rest = await self._read(selected)
        is_partial = has_unasked or has_rest
        more = is_partial and any(it.has_moved for it in selected)
        return SyncManyResult(pages=pages, errors=self._errors, more=more, partial=is_partial)

    async def _ask_and_raise(self, pairs: list[tuple[Id, Cursor]], *, is_test: bool) -> bool:
        """Asks for stable numbers and raises marks, until the call has enough ids to read.

        Returns whether it skipped an id that may have news.
        """
        for at in range(0, len(pairs), QUESTIONS_MAX):
            if self._has_enough():
                return True
            asked = self._questions_of(pairs[at : at + QUESTIONS_MAX])
            with_news = await self._ask(asked, is_test=is_test)
            if with_news is None:
                return True
            for first in range(0, len(with_news), READ_IDS_MAX):
                if self._has_enough():
                    return True
                await self._raise(with_news[first : first + READ_IDS_MAX])
        return False

    def _has_enough(self) -> bool:
        return len(self._movable) + self._failed_raise_count >= READ_IDS_MAX

    def _questions_of(self, group: list[tuple[Id, Cursor]]) -> list[_Asked]:
        asked = []
        for id, cursor in group:
            try:
                _, counter, position = self._table.parse(id, cursor)
                with checking("id"):
                    _check_counter(counter)
                asked.append((id, cursor, (counter, position.cursor)))
            except Exception as error:
                self._record_failure(id, error)
        return asked

    async def _ask(self, asked: list[_Asked], *, is_test: bool) -> list[DeviceReader] | None:
        """Returns the readers whose stable numbers are above their cursors.

        If seqsvr answers none, further questions would wait as long. It then returns None, or
        raises if the call has no news to deliver.
        """
        answers = await self._table.owners.ask_all([question for _, _, question in asked])
        self._table.check_open()
        with_news: list[DeviceReader] = []
        for id, cursor, question in asked:
            if isinstance(answer := answers[question], SeqError):
                name_argument(answer, "id")
                self._errors.append(IdFailure._of(id, answer))
            # Most ids are idle, and only one of those needs a reader, for the sample.
            elif max(answer.latest, answer.up_to) > question[1] or not self._has_idle_reader:
                with self._recording_failure(id):
                    reader = DeviceReader(self._table, id, cursor, self._context)
                    if is_test:
                        reader.stay_in_test()
                    reader.note_answer(answer)
                    self._has_idle_reader |= reader.is_idle
                    (with_news if reader.has_stable_news else self._unmoved).append(reader)
        outages = [it for it in answers.values() if isinstance(it, SeqError) and not it.argument]
        if not outages or len(outages) < len(answers):
            return with_news
        if not self._movable and not self._uncertain:
            raise outages[0]
        return None

    async def _raise(self, readers: list[DeviceReader]) -> None:
        runtime = self._runtime
        outcomes = {it: Outcome[None]() for it in readers if it.needs_raise}

        async def start() -> None:
            """On the runtime, all raises are queued before the first begins, and share a call."""
            for reader, outcome in outcomes.items():
                runtime.spawn(outcome.capture(partial(reader.raise_mark, runtime.wait)))

        if outcomes:
            runtime.spawn(start())
        error_count = len(self._errors)
        for reader in readers:
            with self._recording_failure(reader.id):
                if outcome := outcomes.get(reader):
                    await runtime.io.wait(outcome, math.inf, self._table.closed)
                    self._table.check_open()
                    outcome.result()
                else:
                    await reader.advance()
                self._list_of(reader).append(reader)
        self._failed_raise_count += len(self._errors) - error_count

    def _list_of(self, reader: DeviceReader) -> list[DeviceReader]:
        lists = {"old": self._movable, "recent": self._uncertain, "missing": self._unmoved}
        return lists[reader.next_number] if reader.can_move else self._unmoved

    def _select(self) -> list[DeviceReader]:
        """Returns the readers that are worth a query, beginning with those that can move."""
        early = self._table.early
        others = [it for it in self._unmoved if it.can_move or (early and not it.is_idle)]
        if selected := self._movable + self._uncertain + others:
            return selected
        sample = next((it for it in self._unmoved if it.is_idle), None)
        return [sample] if sample and self._table.check.take_sample() else []

    async def _read(self, selected: list[DeviceReader]) -> tuple[list[IdPage], bool]:
        """Returns the pages, and whether rows or ids were left out.

        It reads one id at a time, because a caller's session serves only one query at a time.
        """
        end = time.monotonic() + READ_TIMEOUTS_MAX * self._table.timeout_s
        pages: list[IdPage] = []
        hopeful_count = len(self._movable) + len(self._uncertain)
        # Ids that turn out to be behind a gap have their own allowance, and take none of others.
        usual, stopped = (_Allowance(READ_IDS_MAX, self._table.page_size) for _ in range(2))
        has_rest = False
        for at, reader in enumerate(selected):
            if usual.is_used_up or time.monotonic() >= end:
                return pages, True
            page = None
            with self._recording_failure(reader.id):
                page = await reader.read()
            allowance = stopped if page and at < hopeful_count and not reader.has_moved else usual
            if page:
                is_left_out = bool(page.rows) and allowance.is_used_up
                has_rest = has_rest or page.more or is_left_out
                if not is_left_out and (page.rows or reader.has_moved):
                    more = page.more and reader.has_moved
                    pages.append(IdPage({"id": reader.id, **page, "more": more}))
                allowance.rows_left -= len(page.rows)
            allowance.reads_left -= 1
        return pages, has_rest

    @contextlib.contextmanager
    def _recording_failure(self, id: Id) -> Iterator[None]:
        try:
            yield
        except Exception as error:
            self._record_failure(id, error)

    def _record_failure(self, id: Id, error: Exception) -> None:
        if isinstance(error, ClosedError):
            raise error
        self._errors.append(IdFailure._of(id, error))


def _pairs_of(cursors: Cursors) -> list[tuple[Id, Cursor]]:
    """Checks only the shape and the size, because a wrong id or cursor must not fail the others."""
    rule = "the cursors must be a mapping, or pairs of an id and a cursor"
    if not isinstance(cursors, Iterable) or isinstance(cursors, str | bytes):
        raise ArgumentError(f"{rule}, got {cursors!r:.80}")
    items = cursors.items() if isinstance(cursors, Mapping) else cursors
    pairs = list(islice(items, SYNC_IDS_MAX + 1))
    if len(pairs) > SYNC_IDS_MAX:
        raise ArgumentError(f"sync_many takes at most {SYNC_IDS_MAX} cursors, got more")
    for pair in () if isinstance(cursors, Mapping) else pairs:
        if not isinstance(pair, Sequence) or isinstance(pair, str | bytes) or len(pair) != 2:
            raise ArgumentError(f"{rule}, got the item {pair!r:.80}")
    return pairs


def _check_counter(counter: Counter) -> None:
    """A node refuses a whole command for one malformed name."""
    if error := input_error(counter, 0):
        raise error
    if isinstance(counter, int) and not 0 <= counter <= UID_MAX:
        raise ArgumentError(f"a uid must be in [0, {UID_MAX}], got {counter}")
