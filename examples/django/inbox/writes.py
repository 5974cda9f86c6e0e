"""Stores, edits and deletes messages. Each write is safe to repeat, and returns its number."""

from collections.abc import Callable
from functools import partial

from django.conf import settings
from django.core.exceptions import ValidationError
from django.db import DataError, IntegrityError, transaction
from django.db.models import Case, Value, When
from django.db.models.functions import Greatest
from django.http import Http404

from .apps import client
from .models import Message

ID_MAX_BYTES = 2_000  # PostgreSQL limits an index entry to about 2,700.


def send(inbox: str, message_id: str, body: str) -> int:
    def store(seq: int) -> None:
        message, is_new = Message.objects.get_or_create(
            inbox=inbox, message_id=message_id, defaults={"seq": seq, "body": body}
        )
        # Keep the higher number, or a delayed attempt would move the message behind a cursor.
        if not is_new:
            Message.objects.filter(pk=message.pk).update(seq=Greatest("seq", seq))

    def work() -> int:
        if len(message_id.encode()) > ID_MAX_BYTES:
            raise ValidationError(f"an id may have at most {ID_MAX_BYTES} bytes")
        seq = client.write(f"inbox/{inbox}", store)
        if "spam" in body:  # Stands for any check that needs the transaction.
            raise ValidationError("the message is spam")
        return seq

    return in_transaction(work)


def edit(inbox: str, message_id: str, body: str) -> int:
    tombstone = When(is_deleted=True, then=Value(""))
    return change(inbox, message_id, body=Case(tombstone, default=Value(body)))


def delete(inbox: str, message_id: str) -> int:
    return change(inbox, message_id, body="", is_deleted=True)


def change(inbox: str, message_id: str, **values: object) -> int:
    def store(seq: int) -> None:
        message = Message.objects.filter(inbox=inbox, message_id=message_id)
        if not message.update(seq=Greatest("seq", seq), **values):
            raise Http404("there is no such message")

    return in_transaction(lambda: client.write(f"inbox/{inbox}", store))


def in_transaction(work: Callable[[], int]) -> int:
    begin, has_mark = partial(transaction.atomic, durable=True), settings.SEQSVR_HAS_MARK
    try:
        return client.transaction(begin, lambda _: work(), repeatable=True, has_mark=has_mark)
    except (DataError, IntegrityError, UnicodeEncodeError) as error:
        raise ValidationError("the database rejected the message") from error
