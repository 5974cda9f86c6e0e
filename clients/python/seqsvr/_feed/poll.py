"""Serves one sync: it finds one page, and may wait for it."""

import time
from functools import partial

from .._errors import checking
from .device_reader import DeviceReader, ReadMode, RunsOn
from .paging import Page
from .table import check_seconds

HOLD_BACK_S = 1
"""A waiting sync holds an unmoved cursor back, because the device would ask again immediately."""


class Poll(DeviceReader):
    async def run(self, wait_s: float) -> Page:
        check_seconds("wait_s", wait_s, least=0)
        await self.check_caller()
        self._table.check_open()
        started_at = time.monotonic()
        with checking("id"):
            self.note_answer(await self._table.owners.ask(*self.question))
        try:
            return await self._read_or_wait(started_at, wait_s)
        finally:
            if self._is_listening:
                self.end()

    async def _read_or_wait(self, started_at: float, wait_s: float) -> Page:
        while True:
            self._check_running()
            await self.advance()
            waited_s = time.monotonic() - started_at
            if self.can_move or waited_s >= wait_s:
                # A new device reads anyway, in case its rows are above the counter.
                if self._start > 0 and self.is_idle and not self._table.check.take_sample():
                    return Page(rows=[], cursor=str(self._start), more=False)
                return await self.read()
            self.listen()
            if self._read_mode is ReadMode.SHARED and self._runs_on is RunsOn.CALLER:
                # A message would wake the callers' threads one by one, each for a read of its own.
                return await self._on_runtime(partial(self._read_or_wait, started_at, wait_s))
            if waited_s >= HOLD_BACK_S and self._expects_early_rows:
                page = await self.read()
                if page.rows:
                    return page
            until_s = min(HOLD_BACK_S, wait_s) if self._expects_early_rows else wait_s
            left_s = started_at + until_s - time.monotonic()
            await self._wait_any(left_s, self._news, self._mark_changed)
