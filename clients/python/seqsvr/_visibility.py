"""Asks the application whether other connections can see its records, before they are settled."""

import functools
import threading
import time
from collections.abc import Callable, Sequence
from typing import Any

from . import _django
from ._errors import DeadlineError, NotVisibleError, SeqError, UsageError
from ._transport.commands import Commands, Counter
from ._transport.io import PerProcess
from ._waiting import Latch, Slots

CHECK_MAX_S = 2
RUNNING_MAX = 8
"""Further checks wait, within the client's timeout. One that hangs in a thread keeps its slot."""
SLOT_POLL_S = 0.005
_NO_SLOT = f"{RUNNING_MAX} other checks are still running"
_CAUSES = (
    "other connections cannot see the record. It commits outside client.transaction, "
    "its work was only queued, or its query never ran"
)

IsVisible = Callable[[Any, int], object]
Number = tuple[Counter, int]


class VisibilityCheck:
    def __init__(self, commands: Commands, is_visible: IsVisible) -> None:
        self.io = commands.io
        self._wait_max_s = commands.timeout_s
        self._is_visible = is_visible
        self._lock = PerProcess(lambda: threading.Lock())
        self._running: PerProcess[set[int]] = PerProcess(set)
        # Only the first waiter polls, because a crowd of polling threads would pile up at the GIL.
        self._queue = PerProcess(lambda: Slots(1))

    async def verify(self, numbers: Sequence[Number]) -> None:
        """Raises NotVisibleError unless every record is visible."""
        answers: dict[Number, Latch[object]] = {number: Latch() for number in numbers}
        counter, seq = numbers[0]
        try:
            await self._start(answers)
            for counter, seq in numbers:
                if not await self._read(answers[counter, seq]):
                    raise UsageError(_CAUSES)
        except Exception as error:
            text = f"the visibility check of number {seq} of {counter!a} failed: {error}"
            failure = NotVisibleError(text)
            failure.code = error.code if isinstance(error, SeqError) else "UNAVAILABLE"
            raise failure from error
        finally:
            answers.clear()

    async def _read(self, answer: Latch[object]) -> bool:
        await self.io.wait(answer, CHECK_MAX_S)
        if not answer.is_set:
            raise DeadlineError(f"no answer within {CHECK_MAX_S} s")
        if isinstance(value := answer.value, Exception):
            raise value
        if value not in (True, False, None):
            raise UsageError(f"is_visible must return a boolean, got {value!r}")
        return bool(value)

    async def _start(self, answers: dict[Number, Latch[object]]) -> None:
        end = time.monotonic() + self._wait_max_s

        async def wait(turn: Latch[None]) -> None:
            await self.io.wait(turn, end - time.monotonic())
            if not turn.is_set:
                raise DeadlineError(_NO_SLOT)

        async def poll() -> None:
            while not self._take_slot(id(answers)):
                if time.monotonic() >= end:
                    raise DeadlineError(_NO_SLOT)
                await self.io.sleep(SLOT_POLL_S)

        try:
            await self._queue.get().run(poll, wait)
            # Frameworks find the writer's connection through its thread or its context.
            self.io.spawn(self._ask(answers))
        except BaseException:
            self._running.get().discard(id(answers))
            raise

    def _take_slot(self, key: int) -> bool:
        running = self._running.get()
        with self._lock.get():
            if len(running) < RUNNING_MAX:
                running.add(key)
        return key in running

    async def _ask(self, answers: dict[Number, Latch[object]]) -> None:
        """Stops once `verify` has cleared the answers."""
        try:
            for number, answer in answers.copy().items():
                if answers:
                    call = functools.partial(self._is_visible, *number)
                    answer.set(await self.io.call(call, CHECK_MAX_S))
        except Exception as error:
            answer.set(error)
        finally:
            self._running.get().discard(id(answers))
            _django.close_connections()
