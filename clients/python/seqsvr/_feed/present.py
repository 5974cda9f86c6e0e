"""Serves one call of `present`."""

import time

from .._answer import Answer
from .._errors import DeadlineError, checking
from .._waiting import Latch
from .device_reader import DeviceReader

ASK_EVERY_S = 0.2
WAIT_MAX_S = 60


class Present(DeviceReader):
    async def run(self) -> str:
        await self.check_caller()
        end, first = time.monotonic() + WAIT_MAX_S, None
        while time.monotonic() < end:
            self._table.check_open()
            with checking("id"):
                answer = await self._table.owners.ask(*self.question)
            self.note_answer(answer)
            await self.advance()
            if resume := self._resume_at_present(first := first or answer):
                return resume
            await self.wait(Latch(), ASK_EVERY_S)
        raise DeadlineError(
            f"the mark or the stable number of {self.id!a} has not moved within {WAIT_MAX_S} s"
        )

    def _resume_at_present(self, first: Answer) -> str | None:
        """Returns the `resume` just below the recent numbers of the first answer.

        Returns None while a takeover or a busy mark keeps the cursor over a page away from there.
        """
        named = first.named_now()
        goal = min(self._up_to, named[0].first - 1 if named else first.latest)
        if (goal - self._safe if goal else first.latest) > self._table.page_size:
            return None
        self._require_no_missed_purge()
        self._paging.cursor = min(goal, self._safe)
        return self._paging.page_of([], more=False).resume
