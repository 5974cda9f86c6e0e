"""Turns the results of one device's reads into pages."""

import numbers
import re
from collections.abc import Callable
from decimal import Decimal
from typing import Any, cast

from .._errors import ArgumentError
from .._subscriptions import SEQ_MAX

ROWS_PER_NUMBER_MAX = 10_000
"""A page cannot end between the rows of one number, so a read fails above this limit."""
EARLY_ROWS_MAX = 2_000
"""How many rows above its cursor a device receives. Further rows wait for the cursor."""
LIMIT_GROWTH = 4
_DIGITS = re.compile("[0-9]{1,19}")

Row = Any
Groups = dict[int, list[Row]]
"""Rows by number, in order. Devices may share the lists, so none is ever changed."""


class Page(dict[str, Any]):
    """What a device receives. It is also a dict of its three fields, ready for a JSON encoder."""

    @property
    def rows(self) -> list[Row]:
        """Ordered by number. Rows above `cursor` come again when the cursor passes them."""
        return cast(list[Row], self["rows"])

    @property
    def cursor(self) -> str:
        """A decimal string, to save together with the rows and pass to the next call."""
        return cast(str, self["cursor"])

    @property
    def more(self) -> bool:
        """Whether the device should ask again immediately."""
        return cast(bool, self["more"])


class Paging:
    def __init__(self, cursor: int, *, page_size: int, early: bool) -> None:
        self.cursor = cursor
        self.limit = page_size + 1  # The extra row shows whether the last number is complete.
        self.has_rest = False  # The last page has left out rows that the device may receive now.
        self._page_size = page_size
        self._early = early
        self._sent: list[int] = []  # The number of each early row that the device has received.

    @property
    def accepts_early_rows(self) -> bool:
        return self._early and len(self._sent) < EARLY_ROWS_MAX

    def cut(self, groups: Groups, left_out: int, safe: int) -> Page | None:
        """Moves the cursor up to `safe`, which must have been known BEFORE the read began.

        `left_out` is the first number whose rows may be missing, or 0 at the end of the table.
        Returns None if the read must be repeated with the new limit.
        """
        groups.pop(left_out, None)
        rows: list[Row] = []
        sent = set(self._sent)
        for seq, added in groups.items():
            is_early = seq > safe
            if is_early and seq in sent:
                continue
            is_full = rows and len(rows) + len(added) > self._page_size
            if is_full or (is_early and not self.accepts_early_rows):
                left_out = seq
                break
            rows += added
            if is_early:
                self._sent += [seq] * len(added)
        if not rows and left_out and self._grow(left_out, safe):
            return None
        after = self.cursor
        self.cursor = min(left_out - 1, safe) if left_out else safe
        self._sent = [seq for seq in self._sent if seq > self.cursor]
        self.limit = len(self._sent) + self._page_size + 1
        has_moved = self.cursor > after
        is_rest_due = left_out > 0 and (left_out <= safe or self.accepts_early_rows)
        self.has_rest = is_rest_due and (has_moved or bool(rows))
        return Page(rows=rows, cursor=str(self.cursor), more=is_rest_due and has_moved)

    def _grow(self, seq: int, safe: int) -> bool:
        """Makes room for all rows of `seq`. Returns False if they must wait for the cursor."""
        if seq > safe and (not self.accepts_early_rows or self.limit > EARLY_ROWS_MAX):
            return False
        if self.limit > ROWS_PER_NUMBER_MAX:
            raise ArgumentError(
                f"at most {ROWS_PER_NUMBER_MAX} rows may share a number, but more have the number "
                f"{seq}: give them new numbers, 500 rows at a time"
            )
        self.limit = min(self.limit * LIMIT_GROWTH, ROWS_PER_NUMBER_MAX + 1)
        return True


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


def parse_seq(name: str, value: object, advice: str = "") -> int:
    text = str(value) if isinstance(value, str) else ""
    if isinstance(value, Decimal) and value.is_finite() and 0 <= value <= SEQ_MAX:
        text = str(int(value)) if value == int(value) else ""
    elif isinstance(value, numbers.Integral) and not isinstance(value, bool):
        text = str(int(value))
    if not _DIGITS.fullmatch(text) or int(text) > SEQ_MAX:
        got = f"{value!r:.80}" + (advice and f" of type {type(value).__name__}{advice}")
        raise ArgumentError(f"{name} must be a whole number in [0, {SEQ_MAX}], got {got}")
    return int(text)
