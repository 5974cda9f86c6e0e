"""Turns the results of one device's reads into pages."""

import time
from typing import Any, cast

from .._errors import ArgumentError
from .gaps import PAUSE_MAX_S
from .position import SENT_ROWS_MAX, Position, Skip, resume_of
from .scan import Row, Scan
from .sent_rows import SentRows

ROWS_PER_NUMBER_MAX = 10_000
"""A page cannot end between the rows of one number, so a read fails above this limit."""
EARLY_ROWS_MAX = 2_000
"""How many rows above the stable number a device receives. Further rows wait for it."""
LIMIT_GROWTH = 4


class Page(dict[str, Any]):
    """What a device receives. It is also a dict of its four fields, ready for a JSON encoder."""

    @property
    def rows(self) -> list[Row]:
        """Ordered by number. Rows above `cursor` come again when the cursor passes them."""
        return cast(list[Row], self["rows"])

    @property
    def cursor(self) -> str:
        """The device has all rows up to this number. A decimal string. Pass `resume` instead."""
        return cast(str, self["cursor"])

    @property
    def resume(self) -> str:
        """What to save together with the rows, and pass to the next call for the same id.

        It names the cursor and the device's early rows. It is opaque, and safe in a URL.
        """
        return cast(str, self["resume"])

    @property
    def more(self) -> bool:
        """Whether rows were left out, so the device should ask again immediately."""
        return cast(bool, self["more"])


class Paging:
    def __init__(self, position: Position, *, page_size: int, early: bool) -> None:
        self.cursor = position.cursor
        self.has_rest = False  # The last page has left out rows that the device may receive now.
        self._is_new = position.resume is None  # It has brought no resume, and received nothing.
        self._checksum = position.checksum
        self._purged_at_start = position.purged
        self._skip = position.skip
        self._page_size = page_size
        self._early = early
        self._sent = SentRows(position.early)  # The device's rows above the cursor.
        self._sent_count = self._sent.count_above(0)
        self._unstable_count = 0  # Those rows that were above the stable number at the last read.
        # The extra row shows whether the last number of a full page is complete.
        self._room = page_size + 1

    @property
    def limit(self) -> int:
        return self._sent_count + self._room

    @property
    def accepts_early_rows(self) -> bool:
        """Whether the device may receive a further row above the stable number."""
        return self._accepts(is_stable=False)

    @property
    def skip(self) -> Skip | None:
        """What a read may skip now. Another process with a wrong clock may have set it."""
        if not (skip := self._skip) or skip.up_to <= self.cursor:
            return None
        return skip if 0 < skip.until_ms / 1000 - time.time() <= PAUSE_MAX_S else None

    def finds_nothing_new(self, scan: Scan) -> bool:
        """Tells whether a scan has only rows that the device has, and cannot move its cursor."""
        return self._passed_by(scan) == self.cursor and all(it in self._sent for it in scan.groups)

    def may_pass_purge(self, scan: Scan, *, is_next_recent: bool) -> bool:
        """Tells whether a scan may move the cursor past a purged row.

        Recent numbers that all have rows hide none.
        """
        passed = self._passed_by(scan)
        if self._is_new or passed <= self.cursor:
            return False
        return not is_next_recent or sum(it <= passed for it in scan.groups) < passed - self.cursor

    def has_missed_purge(self, purged: int, safe: int) -> bool:
        """Takes the highest purged number. Tells whether the device may have missed a tombstone.

        A number above `safe` is judged later, because a writer can still add a tombstone below it.
        No cursor passes it meanwhile.
        """
        if self._is_new:
            self._purged_at_start = min(purged, safe)
        return max(self.cursor, self._purged_at_start) < purged <= safe

    def page_of(self, rows: list[Row], *, more: bool) -> Page:
        suffix = self._checksum, self._purged_at_start, self._skip
        resume = resume_of(Position(self.cursor, self._sent.ranges, *suffix))
        return Page(rows=rows, cursor=str(self.cursor), resume=resume, more=more)

    def cut(self, scan: Scan, skip_until_ms: int) -> Page | None:
        """Makes a page from a complete scan. Returns None if that needs a higher limit.

        Until `skip_until_ms`, reads may leave out what the device has behind the gap.
        """
        passed, safe = self._passed_by(scan), scan.safe
        highest_before = self._sent.ranges[-1][1] if self._sent.ranges else 0
        # A resume says which numbers the device has, but not how many rows share them.
        for seq, found in scan.groups.items():
            if len(found) > 1 and seq in self._sent:
                self._sent.add(seq, len(found))
        self._recount(safe)
        rows, left_out = self._take_rows(scan, passed)
        is_cut_short = 0 < left_out <= passed
        accepts_rest = is_cut_short or (left_out > 0 and self._accepts(is_stable=left_out <= safe))
        if not rows and accepts_rest and (self.limit > scan.limit or self._grow(left_out, passed)):
            return None
        after = self.cursor
        self.cursor = left_out - 1 if is_cut_short else passed
        self._sent.drop_up_to(self.cursor)
        self._recount(safe)
        self._room = self._page_size + 1
        more = is_cut_short or (left_out > 0 and self._early)
        self.has_rest = more and (self.cursor > after or (accepts_rest and bool(rows)))
        self._is_new = self._is_new and self.cursor == after and not rows
        if rows or scan.cursor == after:
            # A number that these rows have overtaken is read once more. Its row may be a bit late.
            up_to = min(self._sent.end_of_range(highest_before), safe, (left_out or safe + 1) - 1)
            is_skipping = skip_until_ms and up_to > self.cursor
            self._skip = Skip(up_to, skip_until_ms) if is_skipping else None
        return self.page_of(rows, more=more)

    def _passed_by(self, scan: Scan) -> int:
        """A scan that has skipped rows never moves the cursor."""
        return scan.passed if scan.cursor == self.cursor else self.cursor

    def _take_rows(self, scan: Scan, passed: int) -> tuple[list[Row], int]:
        """Returns the rows of the page, and the first number that it leaves out, or 0."""
        rows: list[Row] = []
        for seq, added in scan.groups.items():
            if seq == scan.left_out:
                break
            is_early = seq > passed
            if is_early and seq in self._sent:
                continue
            is_full = rows and len(rows) + len(added) > self._page_size
            if is_full or (is_early and not self._accepts(is_stable=seq <= scan.safe)):
                return rows, seq
            rows += added
            if is_early:
                self._sent.add(seq, len(added))
                self._sent_count += len(added)
                self._unstable_count += len(added) if seq > scan.safe else 0
        return rows, scan.left_out

    def _accepts(self, *, is_stable: bool) -> bool:
        """Rows that wait only for a recent gap do not count towards EARLY_ROWS_MAX."""
        has_room = is_stable or self._unstable_count < EARLY_ROWS_MAX
        return self._early and self._sent_count < SENT_ROWS_MAX and has_room

    def _recount(self, safe: int) -> None:
        self._sent_count = self._sent.count_above(0)
        self._unstable_count = self._sent.count_above(safe)

    def _grow(self, seq: int, passed: int) -> bool:
        """Makes room for all rows of `seq`. Returns False if they must wait for the cursor."""
        if seq > passed and self._room > EARLY_ROWS_MAX:
            return False
        if self._room > ROWS_PER_NUMBER_MAX:
            raise ArgumentError(
                f"at most {ROWS_PER_NUMBER_MAX} rows may share a number, but more have the number "
                f"{seq}: give them new numbers, 500 rows at a time"
            )
        self._room = min(self._room * LIMIT_GROWTH, ROWS_PER_NUMBER_MAX + 1)
        return True
