"""Serves one follow: it finds a page whenever there is news, and retries failed callbacks."""

import math
import random
import time

from .._errors import SeqError
from .counter_check import FOLLOW_IDLE_AFTER_S, SAMPLE_EVERY_S
from .device_reader import DeviceReader, ReadMode
from .paging import Page

BACKOFF_MIN_S = 0.2
BACKOFF_MAX_S = 5
FINAL_CODES = "INVALID_ARGUMENT", "OUT_OF_RANGE", "PROTOCOL"


class Push(DeviceReader):
    _unshared_mode = ReadMode.AFTER_REQUEST
    _backoff_s: float = BACKOFF_MIN_S
    _retry_at = 0.0
    _sample_at: float | None = None
    _owes_sample = False

    async def next(self) -> Page | None:
        """Returns the next page, or None once the follow has ended. It may be cancelled."""
        paging = self._paging
        while await self.is_ready():
            try:
                await self.advance()
                after = paging.cursor
                sample_at = self._offer_sample()
                has_news = self._may_move_now or self._expects_early_rows
                if has_news or paging.has_rest or self._owes_sample:
                    page = await self.read(is_waiting=True)
                    self._backoff_s, self._owes_sample = BACKOFF_MIN_S, False
                    if page.rows or paging.cursor > after:
                        return page
                else:
                    await self._wait_until_due(sample_at)
            except Exception as error:
                await self.fail(error)
        if self._ended.value:
            raise self._ended.value
        return None

    def _offer_sample(self) -> float:
        """Offers to read as the feed's sample. Returns the monotonic time of the next offer.

        A follow competes for the samples until it gets one, or has news and so reads anyway.
        """
        now = time.monotonic()
        if self._sample_at is None:
            self._sample_at = now + FOLLOW_IDLE_AFTER_S
        if self._has_hint:
            self._sample_at = math.inf
        elif now >= self._sample_at:
            self._owes_sample = self._table.check.take_sample()
            self._sample_at = math.inf if self._owes_sample else now + SAMPLE_EVERY_S
        return self._sample_at

    async def is_ready(self) -> bool:
        """Waits for the end of a backoff. Returns False once the follow has ended."""
        if (left_s := self._retry_at - time.monotonic()) > 0:
            await self._wait_any(left_s)
        return self._is_running()

    async def fail(self, error: Exception) -> None:
        """Begins a backoff, or ends the follow if a retry cannot help."""
        if isinstance(error, SeqError) and error.code in FINAL_CODES:
            self.end(error)
        if self._is_running():
            self._retry_at = time.monotonic() + self._backoff_s * random.uniform(0.5, 1)
            self._backoff_s = min(2 * self._backoff_s, BACKOFF_MAX_S)
            await self._table.report(self.runtime, error, self.id)
