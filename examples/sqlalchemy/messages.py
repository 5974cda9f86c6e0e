"""Sends, edits and deletes messages, and gives a message a new number after a late commit."""

from seq import client
from sqlalchemy import case, func, orm, update
from tables import Message, Session


def send(inbox: str, message_id: str, body: str) -> int:
    """The callback only needs to add an object, because `transaction` flushes the session."""
    fields = {"id": message_id, "inbox": inbox, "body": body}
    with client.transaction(Session.begin()) as session:
        return client.write(inbox, lambda seq: session.add(Message(**fields, seq=seq)))


def edit(session: orm.Session, inbox: str, message_id: str, body: str | None) -> None:
    """Edits a message, or deletes it if `body` is None. Call it inside `client.transaction`."""
    row = update(Message).where(Message.inbox == inbox, Message.id == message_id)
    # An edit that arrives after the deletion must not restore the message.
    row = row.values(body=case((Message.body.is_not(None), body)))
    # The row keeps the higher number, or a delayed edit would move it behind a reader's cursor.
    client.write(
        inbox, lambda seq: session.execute(row.values(seq=func.greatest(Message.seq, seq)))
    )


def renumber(inbox: str, message_id: str) -> None:
    """Gives a message a new number, so that it reaches the readers that have passed its old one.

    After a LateCommitError, call this for each record that you wrote to the counters in the error's
    `late`. Do not repeat the transaction, because it has committed.
    """
    row = update(Message).where(Message.inbox == inbox, Message.id == message_id)
    with client.transaction(Session.begin()) as session:
        client.write(
            inbox, lambda seq: session.execute(row.values(seq=func.greatest(Message.seq, seq)))
        )
