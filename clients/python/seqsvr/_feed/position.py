"""Reads and writes what a device has: a cursor, or the `resume` of a page."""

import numbers
import re
from collections.abc import Sequence
from decimal import Decimal
from typing import NamedTuple

from .._errors import ArgumentError, checking
from .._subscriptions import SEQ_MAX
from .sent_rows import NumberRange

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
    early: Sequence[NumberRange] = ()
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
    early: list[NumberRange] = []
    total = 0
    for text in ranges:
        skipped, count = map(int, text.split("-"))
        last += skipped + count
        total += count
        early.append((last - count + 1, last))
    if last > SEQ_MAX or total > SENT_ROWS_MAX:
        raise refusal
    return Position(cursor, early, given)


def resume_of(cursor: int, early: Sequence[NumberRange]) -> str:
    """`early` has at most SENT_ROWS_MAX numbers, all above the cursor, in ascending order."""
    text, before = f"r{cursor}", cursor
    for first, last in early[:RESUME_RANGES_MAX]:
        text += f".{first - before - 1}-{last - first + 1}"
        before = last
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
