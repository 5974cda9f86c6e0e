"""Takes numbers, writes records and follows counters through seqsvr's Redis port."""

from . import asyncio as asyncio
from ._client import Client, Reservation, Scope, Transaction
from ._commands import Counter
from ._errors import (
    CursorAheadError,
    ExpiredError,
    LateCommitError,
    LateError,
    NotVisibleError,
    RolledBack,
    SeqError,
    UsageError,
)
from ._feed import Feed, Follow
from ._feed_paging import Page
from ._follower import Follower, Reader
from ._subscriptions import Range

__all__ = [
    "Client",
    "Counter",
    "CursorAheadError",
    "ExpiredError",
    "Feed",
    "Follow",
    "Follower",
    "LateCommitError",
    "LateError",
    "NotVisibleError",
    "Page",
    "Range",
    "Reader",
    "Reservation",
    "RolledBack",
    "Scope",
    "SeqError",
    "Transaction",
    "UsageError",
]
