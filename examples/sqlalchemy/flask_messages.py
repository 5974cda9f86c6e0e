"""Runs a transaction on the session that Flask-SQLAlchemy keeps for each request."""

from collections.abc import Iterator
from contextlib import contextmanager

from flask import Flask
from flask_sqlalchemy import SQLAlchemy
from seq import client
from sqlalchemy.orm import Session
from tables import URL, Message

app = Flask(__name__)
app.config["SQLALCHEMY_DATABASE_URI"] = URL
db = SQLAlchemy(app)


@contextmanager
def begin() -> Iterator[Session]:
    """Replaces `db.session.begin()`, which fails once the request has made a query.

    The outermost call takes over the transaction that such a query has opened, and commits it.
    A nested call makes a savepoint, so that it does not commit the work of its caller.
    """
    session = db.session()
    depth = session.info.get("depth", 0)
    session.info["depth"] = depth + 1
    try:
        with session.begin_nested() if depth else session.get_transaction() or session.begin():
            yield session
    finally:
        session.info["depth"] = depth


def send(inbox: str, message_id: str, body: str) -> int:
    """Call this in the view. A commit in a teardown function comes too late to fail the request."""
    fields = {"id": message_id, "inbox": inbox, "body": body}
    with client.transaction(begin()):
        return client.write(inbox, lambda seq: db.session.add(Message(**fields, seq=seq)))
