"""Checks and collects the rows for one page."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from .._answer import RecentRange
from .._errors import ArgumentError
from .gaps import Gap, gap_in
from .position import parse_seq

Row = Any
Groups = dict[int, list[Row]]
"""Rows by number, in order. Devices may share the lists, so none is ever changed."""


@dataclass(kw_only=True)
class Scan:
    """A database may cut its answers by size, so one page can take several reads.

    A short result is the end only if it is empty, or ends at `safe` or at `latest`. A further read
    adds no row that is recent or above `safe`, because that may be an edit of a collected one.
    """

    cursor: int
    """The scan begins above this number, which is the device's cursor unless it skips rows."""
    limit: int
    safe: int
    """How far the cursor may go. It must be known BEFORE the first read begins."""
    recent: list[RecentRange]
    """The cursor passes these only with a row. They must be known BEFORE the first read too."""
    latest: int
    """The counter's highest number."""
    groups: Groups = field(default_factory=dict)
    left_out: int = 0
    """The first number whose rows may be missing, or 0 at the end of the table."""
    _row_count: int = 0

    @property
    def after(self) -> int:
        """The highest number so far, above which the next read begins."""
        return next(reversed(self.groups), self.cursor)

    @property
    def gap(self) -> Gap | None:
        return gap_in({*self.groups, self.left_out}, self.cursor, self.safe, self.recent)

    @property
    def passed(self) -> int:
        """How far the cursor may go, if the scan has come that far."""
        return gap.first - 1 if (gap := self.gap) else self.safe

    def add(self, result: Groups) -> bool:
        """Adds the result of a read above `after`. Returns whether the scan is complete."""
        if not result:
            return True
        if (first := next(iter(result))) <= self.after:
            rule = f"read must return only rows above `after`, which is {self.after}"
            raise ArgumentError(f"{rule}, got {first}")
        if self.groups and (unsafe := next(filter(self._may_be_new, result), 0)):
            self.groups |= {seq: rows for seq, rows in result.items() if seq < unsafe}
            self.left_out = unsafe
            return True
        self.groups |= result
        self._row_count += sum(map(len, result.values()))
        if self._row_count >= self.limit:
            self.left_out = self.after  # The limit may have split the last number.
        return self.left_out > 0 or self.after == self.safe or self.after >= self.latest

    def _may_be_new(self, seq: int) -> bool:
        """Tells whether the row of this number may have become visible since the first read."""
        return seq > self.safe or any(it.first <= seq <= it.last for it in self.recent)


def group(rows: list[Row], get_seq: Callable[[Row], object]) -> Groups:
    """Checks the numbers and the order of a read's rows."""
    groups: Groups = {}
    last = 0
    for row in rows:
        seq = parse_seq("a row's seq", get_seq(row), ": convert it with the feed's option seq")
        if seq < last:
            raise ArgumentError(f"read must order its rows by number, got {seq} after {last}")
        groups.setdefault(seq, []).append(row)
        last = seq
    return groups


def seq_of(row: Row) -> object:
    try:
        return row.seq if hasattr(row, "seq") else row["seq"]
    except (LookupError, TypeError) as error:
        rule = "a row must have a field seq unless the feed has a seq function"
        raise ArgumentError(f"{rule}, got {type(row)}") from error
