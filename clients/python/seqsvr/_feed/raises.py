"""Calls the mark's procedure. Counters that arrive during a call form the next batch."""

import math
import re
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import islice
from typing import NamedTuple

from .._errors import ArgumentError, ClosedError, DeadlineError, TryAgainError
from .._waiting import Latch
from .callback_queue import REQUESTS_MAX, Abandoned
from .runtime import Outcome, Runtime, Wait, result_of, timeout_text

BATCH_MAX = 100
"""Each counter of a call takes an entry in PostgreSQL's lock table."""
BATCHES_AT_ONCE_MAX = 2
_MARKS = re.compile("-?[0-9]+(,-?[0-9]+)*")


class Marked(NamedTuple):
    """What the database says about a counter."""

    mark: int
    purged: int = 0
    """The highest number of a row that was purged."""


@dataclass
class Raise:
    """Serves all callers of a counter that arrive before it starts."""

    key: str
    up_to: int = 0
    wait_ms: int = 0
    has_started: bool = False
    outcome: Outcome[Marked] = field(default_factory=Outcome)

    @property
    def entries(self) -> list[str]:
        """An entry with 0 asks for the purged number, which is negated so that lower is safer."""
        if self.wait_ms:
            return [f'[{self.key},"{self.up_to}",{self.wait_ms}]']
        return [f'[{self.key},"{self.up_to}"]', f'[{self.key},"0"]']


class Raises:
    """Only the thread or loop of its runtime uses it, so it needs no lock."""

    def __init__(
        self, runtime: Runtime, call: Callable[[str], object], closed: Latch[None], timeout_s: float
    ) -> None:
        self._runtime = runtime
        self._raise_marks = call
        self._closed = closed
        self._timeout_s = timeout_s
        self._queued: dict[str, Raise] = {}
        self._running: set[str] = set()
        self._abandoned = Abandoned("raise_marks", BATCHES_AT_ONCE_MAX)
        self._worker_count = 0

    @property
    def is_closed(self) -> bool:
        return self._closed.is_set or self._runtime.is_closed

    async def run(self, key: str, up_to: int, wait: Wait, *, wait_ms: int = 0) -> Marked:
        """A raise with `wait_ms` must be the only one in its queue."""
        if len(self._queued) >= REQUESTS_MAX:
            raise TryAgainError(f"{REQUESTS_MAX} requests already wait for raise_marks")
        self._abandoned.check_room(key)
        own = self._queued.get(key) or self._queued.setdefault(key, Raise(key, wait_ms=wait_ms))
        own.up_to = max(own.up_to, up_to)
        if self._worker_count < BATCHES_AT_ONCE_MAX:
            self._runtime.spawn(self._work())
            self._worker_count += 1
        await wait(own.outcome, self._timeout_s)
        if not own.has_started:
            raise TryAgainError(f"raise_marks could not start within {self._timeout_s} s")
        if not own.outcome.is_set:
            await wait(own.outcome, math.inf)  # Its batch has a deadline.
        return own.outcome.result()

    async def _call(self, batch: list[Raise], end: float) -> list[Marked]:
        entries = [entry for it in batch for entry in it.entries]
        runtime, text = self._runtime, f"[{','.join(entries)}]"
        if self.is_closed:
            raise ClosedError(f"the {'feed' if self._closed.is_set else 'client'} is closed")

        async def job() -> object:
            return await runtime.io.resolve(self._raise_marks(text), self._timeout_s)

        future = runtime.start(job, owns_connection=True)
        try:
            answer = await result_of("raise_marks", future, runtime.wait, end - time.monotonic())
        finally:
            if not future.done():
                self._abandoned.calls[future] = {it.key for it in batch}
                future.add_done_callback(self._abandoned.calls.pop)
        marks = answer.split(",") if isinstance(answer, str) and _MARKS.fullmatch(answer) else []
        if len(marks) != len(entries):
            rule = "raise_marks must return the text in the procedure's column marks"
            raise ArgumentError(f"{rule}, got {answer!r:.80}")
        numbers = map(int, marks)
        return [Marked(next(numbers), 0 if it.wait_ms else -next(numbers)) for it in batch]

    async def _work(self) -> None:
        """A batch gives up its slot and its keys at its timeout, because its reply may be lost."""
        while batch := self._take():
            end = time.monotonic() + self._timeout_s
            try:
                if (error := await self._attempt(batch, end)) and len(batch) > 1:
                    await self._isolate(batch.copy(), end, error)
            except DeadlineError:
                late = DeadlineError(timeout_text("raise_marks", self._timeout_s))
                for it in batch:
                    if not it.outcome.is_set:
                        it.outcome.fail(late)
            self._running -= {it.key for it in batch}
        self._worker_count -= 1

    def _take(self) -> list[Raise]:
        """A counter whose call hangs occupies only one worker."""
        due = (it for it in self._queued.values() if it.key not in self._running)
        batch = list(islice(due, BATCH_MAX))
        for it in batch:
            del self._queued[it.key]
            self._running.add(it.key)
            it.has_started = True
        return batch

    async def _attempt(self, batch: list[Raise], end: float) -> Exception | None:
        """Answers a batch, or returns its error. A counter that fails alone gets that error."""
        try:
            marks = await self._call(batch, end)
        except DeadlineError:
            raise
        except Exception as error:
            if len(batch) == 1:
                batch[0].outcome.fail(error)
            return error
        for it, mark in zip(batch, marks, strict=True):
            it.outcome.set(mark)
        return None

    async def _isolate(self, rest: list[Raise], end: float, error: Exception) -> None:
        """Finds the counters that failed a batch. If three samples fail alone, it is an outage."""
        for position in 0, 1, 0.5:
            if rest and not await self._attempt([rest.pop(int(position * (len(rest) - 1)))], end):
                return await self._bisect(rest, end)
        for it in rest:
            it.outcome.fail(error)

    async def _bisect(self, batch: list[Raise], end: float) -> None:
        middle = len(batch) // 2
        for half in batch[:middle], batch[middle:]:
            if half and await self._attempt(half, end) and len(half) > 1:
                await self._bisect(half, end)
