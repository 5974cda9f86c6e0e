import json
from collections.abc import Iterable

from django.conf import settings
from django.core.exceptions import BadRequest, PermissionDenied
from django.db import OperationalError, connection
from django.http import HttpRequest, JsonResponse
from django.views import View

import seqsvr

from . import writes
from .apps import client
from .models import Message, User

NAME_MAX_BYTES = 506  # A key has at most 512, and begins with "inbox/".


def read(inbox: str, after: int, limit: int) -> Iterable[Message]:
    return Message.objects.filter(inbox=inbox, seq__gt=after).order_by("seq")[:limit]


def raise_marks(batch: str) -> str:
    with connection.cursor() as cursor:
        cursor.execute("CALL seqsvr_mark.try_raise_inboxes(%s)", [batch])
        return cursor.fetchone()[0]


feed = client.feed(
    read,
    raise_marks if settings.SEQSVR_HAS_MARK else None,
    counter=lambda inbox: f"inbox/{inbox}",
    shared=True,  # Remove this under row-level security, or if read depends on who asks.
)


def inbox_of(name: str) -> str | None:
    """The access check. It returns the user's name as the database stores it."""
    if "\0" in name or len(name.encode()) > NAME_MAX_BYTES:
        return None
    try:
        # This example registers and trusts everyone. Check the request's session here.
        user, _ = User.objects.get_or_create(name__iexact=name, defaults={"name": name})
    except OperationalError:
        connection.pool.check()  # Otherwise each dead connection would fail another request.
        raise
    return user.name if user.is_active else None


def authorize(request: HttpRequest) -> seqsvr.Access | None:
    if (inbox := inbox_of(request.resolver_match.kwargs["user"])) is None:
        return None
    return seqsvr.Access(user=inbox, id=inbox, version=settings.DATABASE_VERSION)


def to_json(row: Message, access: seqsvr.Access) -> dict[str, object]:
    return {"id": row.message_id, "seq": str(row.seq), "body": row.body, "deleted": row.is_deleted}


sync = feed.endpoint(authorize, to_json).django


def own_inbox(name: str) -> str:
    if (inbox := inbox_of(name)) is None:
        raise PermissionDenied
    return inbox


class MessagesView(View):
    def post(self, request: HttpRequest, user: str) -> JsonResponse:
        seq = writes.send(own_inbox(user), field_of(request, "id"), field_of(request, "body"))
        return JsonResponse({"seq": str(seq)}, status=201)


class MessageView(View):
    def patch(self, request: HttpRequest, user: str, message_id: str) -> JsonResponse:
        seq = writes.edit(own_inbox(user), message_id, field_of(request, "body"))
        return JsonResponse({"seq": str(seq)})

    def delete(self, request: HttpRequest, user: str, message_id: str) -> JsonResponse:
        return JsonResponse({"seq": str(writes.delete(own_inbox(user), message_id))})


def field_of(request: HttpRequest, name: str) -> str:
    try:
        return str(json.loads(request.body)[name])
    except (ValueError, KeyError, TypeError) as error:
        raise BadRequest(f"the request must be JSON with the field {name}") from error
