"""Logs the causes of late messages that no server can see."""

import math
import time

from ._errors import log

LOG_EVERY_S = 60
"""A client logs each cause at most this often for one counter."""
LOGGED_COUNTERS_MAX = 10
"""How many counters it names for one cause in that time."""
HELD_MARK_S = 5
"""A transaction that holds a mark for this long delays messages noticeably."""
SLOW_SLOT_S = 2
LATE_ROWS = (
    "the cursor of %s waits often or long for numbers whose rows appear late. Probably a write "
    "runs inside a transaction that the client does not know, or the feed reads a replica: use "
    "transaction(), and read the primary"
)
MISSING_ROWS = (
    "the cursor of %s often waits for numbers whose rows never appear. Probably rows are filtered, "
    "edited or deleted, or several ids share its counter: early rows with a resume avoid the delay"
)


class DelayLog:
    def __init__(self) -> None:
        self._logged: dict[str, tuple[float, set[str]]] = {}

    def note_late_record(self, name: str) -> None:
        self._log(
            "a-writer-is-slow",
            "a record of %s was late, so it is stored again under a new number. Look for locks "
            "and a full connection pool in its database, or allow more time with "
            "'seqctl lease set --write-timeout'",
            name,
        )

    def note_held_mark(self, id: object, mark: int, held_s: float) -> None:
        """A device waits for a mark that has not moved for `held_s`."""
        if held_s >= HELD_MARK_S:
            self._log(
                "a-transaction-holds-the-mark",
                "the mark of %s has stayed at %d for %d s, because an open transaction has written "
                "to that counter, or because a replica lags. Its cursors wait until you end such a "
                "transaction, which seqsvr_mark.holders(id) finds in PostgreSQL, and "
                "seqsvr_mark_holders(id) in MySQL",
                id,
                mark,
                held_s,
            )

    def note_slot_wait(self, id: object, waited_s: float) -> None:
        if waited_s >= SLOW_SLOT_S:
            self._log(
                "reads-wait-for-a-slot",
                "a read of %s waited %d s for a slot of its feed. Make the feed's query faster, "
                "or raise its concurrency",
                id,
                waited_s,
            )

    def note_gaps(self, id: object, *, have_rows_appeared: bool) -> None:
        self._log("a-number-has-no-row", LATE_ROWS if have_rows_appeared else MISSING_ROWS, id)

    def _log(self, section: str, text: str, id: object, *values: object) -> None:
        """Takes each text for one cause."""
        now, shown = time.monotonic(), ascii(id)
        since, ids = self._logged.get(text, (-math.inf, set()))
        if now - since >= LOG_EVERY_S:
            since, ids = self._logged[text] = now, set()
        if shown not in ids and len(ids) < LOGGED_COUNTERS_MAX:
            ids.add(shown)
            log.warning(text + ". See docs/late-messages.md#%s", shown, *values, section)
