"""Serves one sync_many. It takes each id through the steps of a sync, and decides which to read."""

import contextlib
import math
import random
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextvars import Context
from functools import partial
from itertools import islice
from typing import Any

from .._errors import ArgumentError, ClosedError, SeqError, checking, name_argument
from .._subscriptions import input_error
from .._transport.commands import Counter
from .._transport.io import T
from .device_reader import DeviceReader, check_caller
from .owners import QUESTIONS_MAX
from .results import IdFailure, IdPage, SyncManyResult
from .runtime import Outcome
from .table import Cursor, Id, Table

SYNC_IDS_MAX = 10_000
READ_IDS_MAX = 100
"""One call reads this many ids, raises as many at a time, and ends after as many failed raises."""
READ_TIMEOUTS_MAX = 3
"""No read starts once the reads have taken this many of the feed's timeouts, as in an outage."""
UID_MAX = 2**64 - 1

Cursors = Mapping[Any, Cursor] | Iterable[tuple[Id, Cursor]]


class BatchPoll:
    def __init__(self, table: Table, context: Context) -> None:
        self._table = table
        self._context = context
        self._runtime = table.get_runtime()
        self._movable: list[DeviceReader] = []  # Their cursors can move after their raises.
        self._unmoved: list[DeviceReader] = []
        self._errors: list[IdFailure] = []
        self._failed_raise_count = 0
        self._has_rest = False  # An id that may have news was not asked about, raised or read.

    async def run(self, cursors: Cursors) -> SyncManyResult:
        with checking("cursor"):
            pairs = _pairs_of(cursors)
        is_test = await check_caller(self._runtime, self._context)
        self._table.check_open()
        # With a fixed start, busy ids at the front would fill every call.
        start = random.randrange(len(pairs) or 1)
        for group in self._groups_of(pairs[start:] + pairs[:start], QUESTIONS_MAX):
            with_news = await self._ask(self._readers_of(group, is_test=is_test))
            if with_news is None:
                break
            for batch in self._groups_of(with_news, READ_IDS_MAX):
                await self._raise(batch)
        return await self._read(self._select())

    def _groups_of(self, items: list[T], size: int) -> Iterator[list[T]]:
        """Yields groups of items until the call has enough ids to read."""
        for at in range(0, len(items), size):
            if len(self._movable) + self._failed_raise_count >= READ_IDS_MAX:
                self._has_rest = True
                return
            yield items[at : at + size]

    def _readers_of(self, group: list[tuple[Id, Cursor]], *, is_test: bool) -> list[DeviceReader]:
        readers = []
        for id, cursor in group:
            with self._recording_failure(id):
                reader = DeviceReader(self._table, id, cursor, self._context)
                with checking("id"):
                    _check_counter(reader.question[0])
                if is_test:
                    reader.stay_in_test()
                readers.append(reader)
        return readers

    async def _ask(self, readers: list[DeviceReader]) -> list[DeviceReader] | None:
        """Returns the readers whose stable numbers are above their cursors.

        If seqsvr answers none, further questions would wait as long. It then returns None, or
        raises if the call has no news to deliver.
        """
        answers = await self._table.owners.ask_all([it.question for it in readers])
        self._table.check_open()
        with_news: list[DeviceReader] = []
        for reader in readers:
            if isinstance(answer := answers[reader.question], SeqError):
                name_argument(answer, "id")
                self._errors.append(IdFailure._of(reader.id, answer))
            else:
                reader.note_answer(answer)
                (with_news if reader.has_stable_news else self._unmoved).append(reader)
        outages = [it for it in answers.values() if isinstance(it, SeqError) and not it.argument]
        if not outages or len(outages) < len(answers):
            return with_news
        if not self._movable:
            raise outages[0]
        self._has_rest = True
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
                (self._movable if reader.can_move else self._unmoved).append(reader)
        self._failed_raise_count += len(self._errors) - error_count

    def _select(self) -> list[DeviceReader]:
        """Returns the readers that are worth a query, beginning with those that can move."""
        early = [it for it in self._unmoved if self._table.early and not it.is_idle]
        if selected := self._movable + early:
            return selected
        sample = next((it for it in self._unmoved if it.is_idle), None)
        return [sample] if sample and self._table.check.take_sample() else []

    async def _read(self, selected: list[DeviceReader]) -> SyncManyResult:
        """Reads one id at a time, because a caller's session serves only one query at a time."""
        end = time.monotonic() + READ_TIMEOUTS_MAX * self._table.timeout_s
        pages: list[IdPage] = []
        row_count = 0
        for read_count, reader in enumerate(selected):
            is_full = read_count == READ_IDS_MAX or row_count >= self._table.page_size
            if is_full or time.monotonic() >= end:
                self._has_rest = True
                break
            with self._recording_failure(reader.id):
                page = await reader.read()
                if page.rows or reader.has_moved:
                    pages.append(IdPage(id=reader.id, **page))
                row_count += len(page.rows)
        is_any_left = self._has_rest or any(it.more for it in pages)
        more = is_any_left and any(it.has_moved for it in selected)
        return SyncManyResult(pages=pages, errors=self._errors, more=more)

    @contextlib.contextmanager
    def _recording_failure(self, id: Id) -> Iterator[None]:
        try:
            yield
        except ClosedError:
            raise
        except Exception as error:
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
    for pair in pairs:
        if not isinstance(pair, Sequence) or isinstance(pair, str | bytes) or len(pair) != 2:
            raise ArgumentError(f"{rule}, got the item {pair!r:.80}")
    return pairs


def _check_counter(counter: Counter) -> None:
    """A node refuses a whole command for one malformed name."""
    if error := input_error(counter, 0):
        raise error
    if isinstance(counter, int) and not 0 <= counter <= UID_MAX:
        raise ArgumentError(f"a uid must be in [0, {UID_MAX}], got {counter}")
