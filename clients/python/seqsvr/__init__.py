"""Takes numbers, writes records and follows counters through seqsvr's Redis port."""

from ._client import Client, Counter, LateError, RolledBack
from ._follower import CursorAheadError, Follower, Range, Reader

__all__ = [
    "Client",
    "Counter",
    "CursorAheadError",
    "Follower",
    "LateError",
    "Range",
    "Reader",
    "RolledBack",
]
