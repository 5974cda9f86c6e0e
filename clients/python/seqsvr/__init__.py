"""Takes numbers, writes records and follows counters through seqsvr's Redis port."""

import pkgutil as _pkgutil

from . import asyncio as asyncio
from ._client import Client, Reservation, Scope, Transaction
from ._endpoint.exchange import Access
from ._endpoint.frameworks import AsyncEndpoint, Endpoint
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
from ._feed.blocking import Feed, Follow
from ._feed.paging import Page
from ._feed.position import position_of, resume_at
from ._feed.results import IdFailure, IdPage, SyncManyResult
from ._follower import Follower, Reader
from ._subscriptions import Range
from ._transport.commands import Counter

# The code that protoc generates for the gRPC API is the package seqsvr.v1, in another folder.
__path__ = _pkgutil.extend_path(__path__, __name__)

__all__ = [
    "Access",
    "AsyncEndpoint",
    "Client",
    "Counter",
    "CursorAheadError",
    "Endpoint",
    "ExpiredError",
    "Feed",
    "Follow",
    "Follower",
    "IdFailure",
    "IdPage",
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
    "SyncManyResult",
    "Transaction",
    "UsageError",
    "position_of",
    "resume_at",
]
