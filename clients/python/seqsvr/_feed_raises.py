"""Calls the mark's procedure. Counters that arrive during a call form the next batch."""

import math
import re
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from itertools import islice

from ._errors import ArgumentError, ClosedError, DeadlineError, TryAgainError
from ._feed_runtime import Runtime, end_of, result_of
from ._feed_turns import REQUESTS_MAX
from ._waiting import Latch

BATCH_MAX = 100
"""Each counter of a call takes an entry in PostgreSQL's lock table."""
BATCHES_AT_ONCE_MAX = 2
_MARKS = re.compile("[0-9]+(,[0-9]+)*")


@dataclass
class Raise:
    """Serves all callers of a counter that arrive before it starts."""

    key: str
    up_to: int = 0
    started_at: float | None = None
    outcome: Latch[int | Exception] = field(default_factory=Latch)


class Raises:
    """Only the spawned work of its runtime uses it, so it needs no lock."""

    def __init__(self, runtime: Runtime, call: Callable[[str], object], timeout_s: float) -> None:
        self._runtime = runtime
        self._raise_marks = call
        self._timeout_s = timeout_s
        self._queued: dict[str, Raise] = {}
        self._running: set[str] = set()
        self._worker_count = 0

    async def run(self, key: str, up_to: int) -> int:
        """Returns the counter's mark. It never waits for a writer."""
        if len(self._queued) >= REQUESTS_MAX:
            raise TryAgainError(f"{REQUESTS_MAX} requests already wait for raise_marks")
        own = self._queued.setdefault(key, Raise(key))
        own.up_to = max(own.up_to, up_to)
        if self._worker_count < BATCHES_AT_ONCE_MAX:
            self._runtime.spawn(self._work())
            self._worker_count += 1
        await self._runtime.wait(own.outcome, self._timeout_s)
        if own.started_at is None:
            raise TryAgainError(f"raise_marks could not start within {self._timeout_s} s")
        await self._runtime.wait(own.outcome, own.started_at + self._timeout_s - time.monotonic())
        if not own.outcome.is_set:
            raise DeadlineError(f"raise_marks did not return within {self._timeout_s} s")
        if isinstance(own.outcome.value, Exception):
            raise own.outcome.value
        return own.outcome.value

    async def call(self, entries: list[str], *, extra_s: float = 0) -> list[int]:
        runtime, limit_s = self._runtime, self._timeout_s + extra_s
        if runtime.is_closed:
            raise ClosedError("the client is closed")

        async def job() -> object:
            return await runtime.io.resolve(self._raise_marks(f"[{','.join(entries)}]"), limit_s)

        future = runtime.start(job, owns_connection=True)
        try:
            answer = await result_of("raise_marks", future, runtime.wait, limit_s)
        except DeadlineError:
            # The call keeps its place, because the database may still be working on it.
            await runtime.wait(end_of(future), math.inf)
            raise
        marks = answer.split(",") if isinstance(answer, str) and _MARKS.fullmatch(answer) else []
        if len(marks) != len(entries):
            rule = "raise_marks must return the text in the procedure's column marks"
            raise ArgumentError(f"{rule}, got {answer!r:.80}")
        return [int(mark) for mark in marks]

    async def _work(self) -> None:
        while batch := self._take():
            if (error := await self._attempt(batch)) and len(batch) > 1:
                await self._isolate(batch.copy(), error)
            self._running -= {it.key for it in batch}
        self._worker_count -= 1

    def _take(self) -> list[Raise]:
        """A counter whose call hangs occupies only one worker."""
        due = (it for it in self._queued.values() if it.key not in self._running)
        batch = list(islice(due, BATCH_MAX))
        for it in batch:
            del self._queued[it.key]
            self._running.add(it.key)
            it.started_at = time.monotonic()
        return batch

    async def _attempt(self, batch: list[Raise]) -> Exception | None:
        """Answers a batch, or returns its error. A counter that fails alone gets that error."""
        try:
            marks = await self.call([f'[{it.key},"{it.up_to}"]' for it in batch])
        except Exception as error:
            if len(batch) == 1:
                batch[0].outcome.set(error)
            return error
        for it, mark in zip(batch, marks, strict=True):
            it.outcome.set(mark)
        return None

    async def _isolate(self, rest: list[Raise], error: Exception) -> None:
        """Finds the counters that failed a batch. If three samples fail alone, it is an outage."""
        for position in 0, 1, 0.5:
            if rest and not await self._attempt([rest.pop(int(position * (len(rest) - 1)))]):
                return await self._bisect(rest)
        for it in rest:
            it.outcome.set(error)

    async def _bisect(self, batch: list[Raise]) -> None:
        middle = len(batch) // 2
        for half in batch[:middle], batch[middle:]:
            if half and await self._attempt(half) and len(half) > 1:
                await self._bisect(half)
