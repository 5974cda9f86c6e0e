"""Finds the transactions that a read leaves open in SQLAlchemy's sessions. It never imports it."""

import functools
import sys
import weakref
from contextvars import ContextVar
from typing import Any

Transaction = Any

_begun: ContextVar[list[Transaction]] = ContextVar("seqsvr_transactions")


def record_transactions() -> None:
    """Records those that begin from now on in this context, which must be the read's own."""
    listen()
    _begun.set([])


def open_transactions() -> list[Transaction]:
    return [it for it in _begun.get() if _is_open(it)]


class LeftOpen:
    """Remembers open transactions, because a later read that uses one of them begins none."""

    def __init__(self) -> None:
        self._references: set[weakref.ref[Transaction]] = set()

    def add_from_context(self) -> None:
        self._references.update([weakref.ref(it) for it in open_transactions()])

    def has_any(self) -> bool:
        for reference in self._references.copy():
            if (transaction := reference()) is not None and _is_open(transaction):
                return True
            self._references.discard(reference)
        return False


def _is_open(transaction: Transaction) -> bool:
    return transaction.session.get_transaction() is transaction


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
