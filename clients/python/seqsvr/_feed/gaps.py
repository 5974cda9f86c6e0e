"""Finds and remembers the recent numbers for which a read has returned no row."""

import math
import threading
import time
from collections import OrderedDict
from collections.abc import Container
from dataclasses import dataclass, field
from typing import NamedTuple

from .._answer import Answer, RecentRange
from .._subscriptions import SEQ_MAX
from .._transport.commands import Counter

PAUSE_FACTOR = 8
"""A feed reads again for a missing row after this multiple of the time that it has been missing."""
PAUSE_MIN_S = 0.1
PAUSE_MAX_S = 4
SKIP_SHARE = 1 / 4
"""The rows behind a gap are read again after this share of the time in which they were written."""
COUNTERS_MAX = 100_000
"""Above this many counters with gaps, the least recently read one starts its waits anew."""
WAITING_MAX = 128
"""Above this many waits of a counter, one number waits together with its closest successor."""
OFTEN_COUNT = 5
"""A cursor waits often if it has passed this many gaps of one kind within the window."""
OFTEN_WINDOW_S = 60
LATE_ROW_S = 2
"""One row that appears this late deserves a warning. A missing one may just have been edited."""


class Gap(NamedTuple):
    """The lowest and the highest of the recent numbers for which a read has returned no row."""

    first: int
    last: int
    ends_at: float
    """The time on the monotonic clock at which none of them is recent."""


def gap_in(seqs: Container[int], cursor: int, safe: int, recent: list[RecentRange]) -> Gap | None:
    """Returns the gap among the numbers (cursor, safe], or None if `seqs` has all recent ones."""
    gaps = []
    for first, last, ends_at in recent:
        first, last = max(first, cursor + 1), min(last, safe)
        while first <= last and first in seqs:
            first += 1
        if first <= last:
            while last in seqs:
                last -= 1
            gaps.append(Gap(first, last, ends_at))
    return Gap(gaps[0].first, gaps[-1].last, max(it.ends_at for it in gaps)) if gaps else None


def skip_end_ms(gap: Gap, answer: Answer) -> int:
    """Returns the wall time until which reads may skip the rows behind a gap, or 0.

    A feed thus reads each of those rows about five times, at any rate of writes.
    """
    behind = [it.ends_at for it in answer.recent or () if it.last >= gap.first]
    span_s = behind[-1] - behind[0] if behind else 0
    skip_s = min(SKIP_SHARE * span_s, PAUSE_MAX_S, gap.ends_at - time.monotonic())
    return int((time.time() + skip_s) * 1000) if skip_s >= PAUSE_MIN_S else 0


@dataclass
class _CounterGaps:
    first: int = 0
    last: int = 0
    last_found_at: float = 0
    old_up_to: int = 0  # No number up to this one is recent.
    waiting: list[tuple[int, float]] = field(default_factory=list)
    """Each number with the time at which `old_up_to` reaches it. Both ascend."""
    passed: dict[bool, int] = field(default_factory=dict)
    """The gaps that were passed since `passed_since`, by whether their rows had appeared."""
    passed_since: float = -math.inf

    def observe(self, latest: int, named: list[RecentRange], now: float) -> None:
        waiting, ends_at = self.waiting, max(it.ends_at for it in named)
        if not any(seq >= latest and at <= ends_at for seq, at in waiting):
            earlier = [(seq, at) for seq, at in waiting if at < ends_at]
            later = [(seq, at) for seq, at in waiting if seq > latest]
            waiting = [*earlier, (latest, ends_at), *later]
        aged = [seq for seq, at in waiting if at <= now]
        self.old_up_to = max(self.old_up_to, named[0].first - 1, *aged)
        self.waiting = waiting = [(seq, at) for seq, at in waiting if seq > self.old_up_to]
        if len(waiting) > WAITING_MAX:
            inner = range(1, len(waiting) - 1)
            del waiting[min(inner, key=lambda at: waiting[at + 1][1] - waiting[at - 1][1])]


class Gaps:
    """Remembers the gaps of a feed's counters from one call to the next. Safe for many threads.

    Without that, a device that polls would never pass a gap while the owner keeps naming all
    numbers, and each of its polls would begin with the shortest pause.
    """

    def __init__(self) -> None:
        self._lock = threading.RLock()
        self._counters: OrderedDict[Counter, _CounterGaps] = OrderedDict()  # Oldest read first.

    def recent_of(self, counter: Counter, answer: Answer) -> list[RecentRange]:
        """Returns the numbers that are recent now, in order."""
        now = time.monotonic()
        named = answer.named_now()
        oldest = 1
        if answer.recent is not None and counter in self._counters:
            with self._lock:
                oldest += self._age(counter, answer.latest, named, now)
        # The stable number may be from a newer answer, of which this one knows nothing.
        ranges = [*named, RecentRange(answer.latest + 1, SEQ_MAX, math.inf)]
        return [it._replace(first=max(it.first, oldest)) for it in ranges if it.last >= oldest]

    def _age(self, counter: Counter, latest: int, named: list[RecentRange], now: float) -> int:
        """Returns a number up to which none is recent."""
        if not named or not (known := self._counters.get(counter)):
            self._counters.pop(counter, None)
            return 0
        known.observe(latest, named, now)
        return known.old_up_to

    def has_stopped(self, counter: Counter, cursor: int) -> bool:
        """Tells whether the last read that found a gap was stopped right after this cursor."""
        known = self._counters.get(counter)
        return known is not None and known.first == cursor + 1

    def note_passed(self, counter: Counter, cursor: int, *, has_row: bool) -> bool:
        """Notes that a read has moved on. Tells whether the counter's gaps deserve a warning."""
        known = self._counters.get(counter)
        if known is None or known.first != cursor + 1:
            return False
        known.first = 0  # Other devices that pass the same gap do not count.
        if time.monotonic() - known.passed_since > OFTEN_WINDOW_S:
            known.passed, known.passed_since = {}, time.monotonic()
        count = known.passed[has_row] = known.passed.get(has_row, 0) + 1
        is_long = has_row and time.monotonic() - known.last_found_at >= LATE_ROW_S
        return count >= OFTEN_COUNT or is_long

    def note(self, counter: Counter, gap: Gap, answer: Answer) -> float:
        """Notes the gap that a read has found. Returns the monotonic time of the next read."""
        now = time.monotonic()
        with self._lock:
            missing_s = now - self._remember(counter, gap, now)
        self.recent_of(counter, answer)  # This begins the wait for the numbers of the answer.
        pause_s = min(max(PAUSE_MIN_S, PAUSE_FACTOR * missing_s), PAUSE_MAX_S)
        return min(now + pause_s, gap.ends_at)

    def _remember(self, counter: Counter, gap: Gap, now: float) -> float:
        """Returns when the highest missing number was first found."""
        known = self._counters.setdefault(counter, _CounterGaps())
        self._counters.move_to_end(counter)
        if len(self._counters) > COUNTERS_MAX:
            self._counters.popitem(last=False)
        known.first = gap.first
        if gap.last > known.last:
            known.last, known.last_found_at = gap.last, now
        return known.last_found_at
