"""Finds the transactions that a read leaves open in SQLAlchemy's sessions. It never imports it."""

import functools
import sys
from contextvars import ContextVar
from typing import Any

Transaction = Any

_begun: ContextVar[list[Transaction]] = ContextVar("seqsvr_transactions")


def record_transactions() -> None:
    """Records those that begin from now on in this context, which must be the read's own."""
    listen()
    _begun.set([])


def open_transactions() -> list[Transaction]:
    return [it for it in _begun.get() if it.session.get_transaction() is it]


def listen() -> None:
    """Call it early, because SQLAlchemy must not add a listener while it runs others."""
    # Before 1.4, a session cannot tell whether it has a transaction.
    session_class = getattr(sys.modules.get("sqlalchemy.orm"), "Session", None)
    if hasattr(session_class, "get_transaction"):
        _listen_to(session_class)


@functools.cache
def _listen_to(session_class: type) -> None:
    sys.modules["sqlalchemy.event"].listen(session_class, "after_transaction_create", _record)


def _record(_session: object, transaction: Transaction) -> None:
    if (begun := _begun.get(None)) is not None:
        begun.append(transaction)
