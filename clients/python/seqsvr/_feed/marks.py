"""Raises the marks of a feed. No caller waits for a writer: busy counters are raised later."""

import math
import random
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from .._delay_log import DelayLog
from .._transport.io import Work
from .._waiting import Latch
from .raises import Marked, Raises
from .runtime import Runtime, Wait

RETRY_EVERY_S = 0.1
WAIT_AFTER_S = 0.2
"""A busy counter gets a waiting raise once its mark has not moved for this long."""
WAIT_MIN_S = 0.5
WAIT_MAX_S = 4
"""New writers queue behind a waiting raise, and must still commit within the write timeout."""
PAUSE_FACTOR = 3
"""A pause is this many times its waiting raise, or the last pause if the mark has not moved."""
PAUSE_MAX_S = 120
"""Without such long pauses, the feeds of several processes would take turns blocking writers."""
PAUSE_SHARE_MIN = 0.75
"""Jitter shortens a pause to no less than this share."""
UNWANTED_MAX_S = 30
"""A busy counter is dropped once no device has wanted it for this long."""

Report = Callable[[Runtime, Exception, object], Work[None]]


@dataclass
class _Busy:
    """A counter whose raise has met an open writer."""

    id: object
    key: str
    due_at: float  # The earliest start of its next waiting raise.
    rests_until: float = 0  # The end of the pause for the last wait, even if the mark moves.
    pause_s: float = 0  # The last pause, or 0 if the mark has moved since.
    wait_s: float = WAIT_MIN_S
    wanted_at: float = 0
    held_since: float = 0  # Since when devices have waited for this mark.
    up_to: int = 0
    mark: int = 0
    is_retrying: bool = False
    changed: Latch[None] = field(default_factory=Latch)

    def observe(self, mark: int) -> None:
        if mark > self.mark:
            self.mark = mark
            self.held_since = time.monotonic()
            self.pause_s = 0
            self.due_at = max(self.rests_until, time.monotonic() + WAIT_AFTER_S)
            self.notify()

    def notify(self) -> None:
        changed, self.changed = self.changed, Latch()
        changed.set(None)


class Marks:
    """Only the thread or loop of its runtime uses it, so it needs no lock."""

    def __init__(
        self,
        runtime: Runtime,
        make: Callable[[float], Raises],
        timeout_s: float,
        report: Report,
        delays: DelayLog,
    ) -> None:
        self._runtime = runtime
        self._raises = make(timeout_s)
        self._waiting_raises = make(timeout_s + WAIT_MAX_S)
        self._report = report
        self._delays = delays
        self._busy: dict[str, _Busy] = {}
        self._is_waiting = False
        self._never: Latch[None] = Latch()

    async def raise_to(
        self, id: object, key: str, up_to: int, wait: Wait
    ) -> tuple[Marked, Latch[None]]:
        """Returns a mark of at most `up_to`, and a latch that tells when to ask again.

        `up_to` must be a stable number, NEVER a device's cursor.
        """
        mark, purged = await self._raises.run(key, up_to, wait)
        if mark < up_to and key not in self._busy:
            if not self._busy:
                self._runtime.spawn(self._retry_while_busy())
            self._busy[key] = _Busy(id, key, due_at=time.monotonic() + WAIT_AFTER_S)
        if busy := self._busy.get(key):
            busy.observe(mark)
        if not busy or busy.mark >= up_to:
            return Marked(up_to, purged), self._never
        if busy.mark >= busy.up_to:
            busy.held_since = time.monotonic()
        busy.up_to = max(busy.up_to, up_to)
        self._note_wanted(busy, time.monotonic())
        return Marked(busy.mark, purged), busy.changed

    async def purged_of(self, key: str, wait: Wait) -> int:
        """Returns the highest purged number, from a call that begins after this one."""
        return (await self._raises.run(key, 0, wait)).purged

    def _note_wanted(self, busy: _Busy, now: float) -> None:
        busy.wanted_at = now
        self._delays.note_held_mark(busy.id, busy.mark, now - busy.held_since)

    async def _retry_while_busy(self) -> None:
        while True:
            await self._runtime.wait(Latch(), RETRY_EVERY_S)
            now = time.monotonic()
            for busy in list(self._busy.values()):
                self._tick(busy, now)
            if not self._busy or self._raises.is_closed:
                return
            due = [it for it in self._busy.values() if it.mark < it.up_to and it.due_at <= now]
            if due and not self._is_waiting:
                self._is_waiting = True
                self._runtime.spawn(self._wait_for(min(due, key=lambda it: it.due_at)))

    def _tick(self, busy: _Busy, now: float) -> None:
        if busy.changed.wakers:
            self._note_wanted(busy, now)
        if now - busy.wanted_at > UNWANTED_MAX_S:
            busy.up_to = busy.mark
            busy.notify()  # A slow device asks again when it is ready.
        if busy.mark >= busy.up_to:
            # The entry outlasts its pause, which also applies if the counter becomes busy again.
            if now >= busy.due_at:
                del self._busy[busy.key]
        elif not busy.is_retrying:
            busy.is_retrying = True
            self._runtime.spawn(self._retry(busy))

    async def _retry(self, busy: _Busy) -> None:
        try:
            busy.observe((await self._raises.run(busy.key, busy.up_to, self._runtime.wait)).mark)
        except Exception as error:
            # The retries end until a device, which has its own backoff, gets an answer again.
            busy.up_to = busy.mark
            busy.notify()
            await self._report(self._runtime, error, busy.id)
        busy.is_retrying = False

    async def _wait_for(self, busy: _Busy) -> None:
        started_at, mark_before = time.monotonic(), busy.mark
        busy.due_at = busy.rests_until = math.inf
        wait, wait_ms = self._runtime.wait, round(busy.wait_s * 1000)
        try:
            mark, _ = await self._waiting_raises.run(busy.key, busy.up_to, wait, wait_ms=wait_ms)
            busy.observe(mark)
        except Exception as error:
            await self._report(self._runtime, error, busy.id)
        # A timeout thus doubles the next wait, and short transactions shrink it again.
        now = time.monotonic()
        length_s = min(now - started_at, WAIT_MAX_S)
        busy.wait_s = min(max(2 * length_s, WAIT_MIN_S), WAIT_MAX_S)
        if busy.mark == mark_before:
            busy.pause_s = min(PAUSE_FACTOR * max(length_s, busy.pause_s), PAUSE_MAX_S)
        busy.rests_until = now + max(PAUSE_FACTOR * length_s, WAIT_AFTER_S)
        busy.due_at = max(busy.rests_until, now + random.uniform(PAUSE_SHARE_MIN, 1) * busy.pause_s)
        self._is_waiting = False
