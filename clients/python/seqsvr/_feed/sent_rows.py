"""Keeps the early rows that a device has as ranges, because a short resume can name thousands."""

from bisect import bisect
from collections.abc import Iterable
from operator import itemgetter

NumberRange = tuple[int, int]
"""The first and the last number."""


class SentRows:
    def __init__(self, ranges: Iterable[NumberRange]) -> None:
        """The ranges must not overlap."""
        self.ranges: list[NumberRange] = []  # Ascending, with a gap between any two.
        # For each number that several rows share, the count of those beyond the first.
        self._extra_counts: dict[int, int] = {}
        for first, last in ranges:
            self._insert(first, last)

    def __contains__(self, seq: int) -> bool:
        return self.end_of_range(seq) >= seq

    def end_of_range(self, seq: int) -> int:
        """Returns the end of the last range that begins at or below the number, or 0."""
        at = bisect(self.ranges, seq, key=itemgetter(0))
        return self.ranges[at - 1][1] if at else 0

    def add(self, seq: int, row_count: int) -> None:
        """Notes that the device has at least this many rows with the number."""
        if seq not in self:
            self._insert(seq, seq)
        if row_count - 1 > self._extra_counts.get(seq, 0):
            self._extra_counts[seq] = row_count - 1

    def count_above(self, seq: int) -> int:
        count = sum(last - max(first - 1, seq) for first, last in self.ranges if last > seq)
        return count + sum(extra for shared, extra in self._extra_counts.items() if shared > seq)

    def drop_up_to(self, cursor: int) -> None:
        kept = [(first, last) for first, last in self.ranges if last > cursor]
        self.ranges = [(max(first, cursor + 1), last) for first, last in kept]
        self._extra_counts = {seq: it for seq, it in self._extra_counts.items() if seq > cursor}

    def _insert(self, first: int, last: int) -> None:
        start = end = bisect(self.ranges, first, key=itemgetter(0))
        if start > 0 and self.ranges[start - 1][1] == first - 1:
            start -= 1
            first = self.ranges[start][0]
        if end < len(self.ranges) and self.ranges[end][0] == last + 1:
            last = self.ranges[end][1]
            end += 1
        self.ranges[start:end] = [(first, last)]
