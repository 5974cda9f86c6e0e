"""Serves one sync: it finds one page, and may wait for it."""

import time
from functools import partial

from .. import _django
from .._context import callers_context
from .._errors import checking
from .device_reader import DeviceReader, ReadMode, RunsOn, check_caller
from .paging import Page
from .position import Cursor, resume_of
from .table import Id, Table, check_seconds, copy_id

HOLD_BACK_S = 1
"""A sync holds an unmoved cursor back, because the device would ask again immediately."""


async def poll(table: Table, id: Id, cursor: Cursor, wait_s: float) -> Page:
    """Most polls find nothing new, so one gets a reader only if the owner's answer calls for it."""
    context = callers_context()
    id = copy_id(id) if table.shared else id
    parsed = _, counter, position = table.parse(id, cursor)
    check_seconds("wait_s", wait_s, least=0)
    is_test = await check_caller(table.get_runtime(), context)
    table.check_open()
    started_at = time.monotonic()
    with checking("id"):
        answer = await table.owners.ask(counter, position.cursor)
    # A new device and a sample read anyway, in case their rows are above the counter.
    if not wait_s and answer.latest == position.cursor > 0 and not table.check.is_due:
        table.check_open()
        return Page(rows=[], cursor=str(position.cursor), resume=resume_of(position), more=False)
    reader = Poll(table, id, cursor, context, parsed)
    if is_test:
        reader.stay_in_test()
    reader.note_answer(answer)
    return await reader.run(started_at, wait_s)


class Poll(DeviceReader):
    async def run(self, started_at: float, wait_s: float) -> Page:
        try:
            page = await self._read_or_wait(started_at, wait_s)
            if page.more and not self._is_progress(page):
                await self._wait_any(max(0, started_at + HOLD_BACK_S - time.monotonic()))
                self._check_running()
            return page
        finally:
            if self._is_listening:
                self.end()

    async def _read_or_wait(self, started_at: float, wait_s: float) -> Page:
        while True:
            self._check_running()
            await self.advance()
            waited_s = time.monotonic() - started_at
            if waited_s >= wait_s:
                # A new device reads anyway, in case its rows are above the counter.
                if self._start > 0 and self.is_idle and not self._table.check.take_sample():
                    return self._paging.page_of([], more=False)
                return await self.read()
            is_held_back = waited_s < HOLD_BACK_S
            if self._may_move_now or (not is_held_back and self._expects_early_rows):
                page = await self.read(is_waiting=True)
                if self._is_progress(page) or (page.rows and not is_held_back):
                    return page
                if page.rows:  # The device does not get this page.
                    self._paging, self._has_hint = self._new_paging(), True
            self.listen()
            if self._runs_on is RunsOn.CALLER and not self._table.can_await:
                _django.release_connections()  # A read on this thread has taken one.
            if self._read_mode is ReadMode.SHARED and self._runs_on is RunsOn.CALLER:
                # A message would wake the callers' threads one by one, each for a read of its own.
                return await self._on_runtime(partial(self._read_or_wait, started_at, wait_s))
            until_s = min(HOLD_BACK_S, wait_s) if self._expects_early_rows else wait_s
            await self._wait_until_due(started_at + until_s)

    def _is_progress(self, page: Page) -> bool:
        """Tells whether the device would then ask for something else. It may ignore `resume`."""
        resume = self._position.resume
        return self.has_moved or (resume is not None and bool(page.rows) and page.resume != resume)
