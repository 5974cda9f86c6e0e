"""Reads and writes what a device has: a cursor, or the `resume` of a page."""

import numbers
import re
import zlib
from collections.abc import Sequence
from decimal import Decimal
from typing import NamedTuple

from .._errors import ArgumentError, CursorAheadError, checking
from .._subscriptions import SEQ_MAX
from .sent_rows import NumberRange

SENT_ROWS_MAX = 10_000
"""How many early rows a device may have in all, with those that wait only for a recent gap."""
RESUME_RANGES_MAX = 200
"""This keeps a `resume` at about 1 kB. The rows of later ranges are sent again."""
_DIGITS = re.compile("[0-9]{1,19}")
_RESUME = re.compile(
    rf"r(\d{{1,19}})((?:\.\d{{1,19}}-[1-9]\d{{0,4}}){{0,{RESUME_RANGES_MAX}}})"
    r"(?:~([\da-f]{8})(?:~p(\d{1,19}))?(?:~s(\d{1,19})-(\d{1,15}))?)?",
    re.ASCII,
)
"""The section "The format of `resume`" in docs/reader-protocol.md explains the parts."""
_VOUCHED = re.compile("r([0-9]{1,19})~v")

Cursor = str | int | None


class Skip(NamedTuple):
    """Until a time, a device's reads may begin above its early rows instead of at its cursor."""

    up_to: int
    until_ms: int
    """On the wall clock, because the next poll may reach another process."""


class Position(NamedTuple):
    cursor: int
    """The device has all rows up to this number."""
    early: Sequence[NumberRange] = ()
    """The numbers of its early rows, ascending. They only spare it a repeat."""
    checksum: str | None = None
    """Names its id. A number and a `resume` without a suffix have none."""
    purged: int = 0
    """The device never had a row whose tombstone is at or below this number."""
    skip: Skip | None = None
    resume: str | None = None
    """The text that the device has passed, unless that was a number or came from `resume_at`."""


def position_of(resume: Cursor) -> str:
    """Returns the decimal cursor in the `resume` of a page.

    It also accepts a number, and raises INVALID_ARGUMENT for any other value.
    """
    with checking("cursor"):
        return str(parse_position(resume).cursor)


def resume_at(cursor: Cursor) -> str:
    """Turns a number into a `resume`, and returns a `resume` unchanged.

    You vouch that the device has ALL rows of its id up to that number, as it does for the `cursor`
    of a page. The highest number of its rows does not prove that. Raises like `position_of`.
    """
    with checking("cursor"):
        position = parse_position(cursor)
    return position.resume or f"r{position.cursor}~v"


def checksum_of(data: bytes) -> str:
    """Returns eight hexadecimal digits that are the same in all libraries."""
    return f"{zlib.crc32(data):08x}"


def parse_device_position(given: object, checksum: str, *, early: bool) -> Position:
    """Parses what a device has passed to a feed. The result has the checksum of the feed's id."""
    position = parse_position(given)
    if early and position.cursor > 0 and not str(given).startswith("r"):
        raise ArgumentError(
            "a feed with early rows takes the resume of a page, or 0, got the number "
            f"{position.cursor}: if the device has all rows up to that number, pass it through "
            "resume_at"
        )
    if position.checksum is None:
        return position._replace(checksum=checksum)
    if position.checksum != checksum:
        raise restart_error(f"the resume {given!r:.80} belongs to another id")
    return position


def parse_position(given: object) -> Position:
    if not isinstance(given, str) or not given.startswith("r"):
        return Position(parse_seq("a cursor", 0 if given is None else given))
    if not (match := _RESUME.fullmatch(given)):
        if vouched := _VOUCHED.fullmatch(given):
            return parse_position(vouched[1])
        raise _refusal(given)
    head, ranges, checksum, purged, skip_up_to, until_ms = match.groups()
    cursor = last = int(head)
    early: list[NumberRange] = []
    total = 0
    for text in ranges.split(".")[1:]:
        skipped, count = map(int, text.split("-"))
        last += skipped + count
        total += count
        early.append((last - count + 1, last))
    skip = Skip(int(skip_up_to), int(until_ms)) if skip_up_to else None
    position = Position(cursor, early, checksum, int(purged or 0), skip, given)
    if max(last, position.purged, skip.up_to if skip else 0) > SEQ_MAX or total > SENT_ROWS_MAX:
        raise _refusal(given)
    return position


def _refusal(given: str) -> ArgumentError:
    return ArgumentError(f"a resume must be that of a page, unchanged, got {given!r:.80}")


def restart_error(cause: str) -> CursorAheadError:
    error = CursorAheadError(f"{cause}: the device must discard its rows, and start from 0")
    error.argument = "cursor"
    return error


def resume_of(position: Position) -> str:
    """`early` has at most SENT_ROWS_MAX numbers, all above the cursor, in ascending order."""
    cursor, early, checksum, purged, skip, _ = position
    text, before = f"r{cursor}", cursor
    for first, last in early[:RESUME_RANGES_MAX]:
        text += f".{first - before - 1}-{last - first + 1}"
        before = last
    text += f"~{checksum}"
    if purged > cursor:
        text += f"~p{purged}"
    if skip and len(early) <= RESUME_RANGES_MAX:
        text += f"~s{skip.up_to}-{skip.until_ms}"
    return text


def parse_seq(name: str, value: object, advice: str = "") -> int:
    text = ""
    if isinstance(value, str) or type(value) is int:
        text = str(value)
    elif isinstance(value, Decimal) and value.is_finite() and 0 <= value <= SEQ_MAX:
        text = str(int(value)) if value == int(value) else ""
    elif isinstance(value, numbers.Integral) and not isinstance(value, bool):
        text = str(int(value))
    if not _DIGITS.fullmatch(text) or int(text) > SEQ_MAX:
        got = f"{value!r:.80}" + (advice and f" of type {type(value).__name__}{advice}")
        raise ArgumentError(f"{name} must be a whole number in [0, {SEQ_MAX}], got {got}")
    return int(text)
