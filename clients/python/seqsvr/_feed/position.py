"""Reads and writes what a device has: a cursor, or the `resume` of a page."""

import numbers
import re
from collections.abc import Iterable, Sequence
from decimal import Decimal
from typing import NamedTuple

from .._errors import ArgumentError, checking
from .._subscriptions import SEQ_MAX

SENT_ROWS_MAX = 10_000
"""How many early rows a device may have in all, with those that wait only for a recent gap."""
RESUME_RANGES_MAX = 200
"""This keeps a `resume` at about 1 kB. The rows of later ranges are sent again."""
_DIGITS = re.compile("[0-9]{1,19}")
_RESUME = re.compile(rf"r[0-9]{{1,19}}(\.[0-9]{{1,19}}-[1-9][0-9]{{0,4}}){{0,{RESUME_RANGES_MAX}}}")
"""`r` and the cursor. Each range adds the count of the numbers skipped before it, and its own."""

Cursor = str | int | None


class Position(NamedTuple):
    cursor: int
    """The device has all rows up to this number."""
    early: Sequence[int] = ()
    """The numbers of its early rows, ascending. They only spare it a repeat."""
    resume: str | None = None
    """The text that the device has passed, unless that was a plain cursor."""


def position_of(resume: Cursor) -> str:
    """Returns the decimal cursor in the `resume` of a page.

    It also accepts the other cursors that a feed does, and raises INVALID_ARGUMENT for the rest.
    """
    with checking("cursor"):
        return str(parse_position(resume).cursor)


def parse_position(given: object) -> Position:
    if not isinstance(given, str) or not given.startswith("r"):
        return Position(parse_seq("a cursor", 0 if given is None else given))
    refusal = ArgumentError(f"a resume must be that of a page, unchanged, got {given!r:.80}")
    if not _RESUME.fullmatch(given):
        raise refusal
    head, *ranges = given[1:].split(".")
    cursor = last = int(head)
    early: list[int] = []
    for text in ranges:
        skipped, count = map(int, text.split("-"))
        if len(early) + count > SENT_ROWS_MAX:
            raise refusal
        last += skipped + count
        early += range(last - count + 1, last + 1)
    if last > SEQ_MAX:
        raise refusal
    return Position(cursor, early, given)


def resume_of(cursor: int, early: Iterable[int]) -> str:
    """`early` has at most SENT_ROWS_MAX numbers, all above the cursor, in ascending order."""
    ranges: list[list[int]] = []
    last = cursor
    for seq in early:
        if ranges and seq == last + 1:
            ranges[-1][1] += 1
        elif len(ranges) < RESUME_RANGES_MAX:
            ranges.append([seq - last - 1, 1])
        else:
            break
        last = seq
    return f"r{cursor}" + "".join(f".{skipped}-{count}" for skipped, count in ranges)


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
