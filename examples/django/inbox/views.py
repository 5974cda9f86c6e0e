import json
import queue
from collections.abc import Iterable, Iterator
from concurrent.futures import Future

from django.conf import settings
from django.core.exceptions import BadRequest, PermissionDenied
from django.db import connection
from django.http import HttpRequest, JsonResponse, StreamingHttpResponse
from django.views import View

import seqsvr

from . import writes
from .apps import client
from .models import Message, User

NAME_MAX_BYTES = 506  # A key has at most 512, and begins with "inbox/".
WAIT_MAX_S = 60
HEARTBEAT_EVERY_S = 2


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


def authorize(name: str) -> str:
    """Returns the user's name as the database stores it."""
    if "\0" in name or len(name.encode()) > NAME_MAX_BYTES:
        raise BadRequest(f"a name must have at most {NAME_MAX_BYTES} bytes, and no NUL")
    # This example registers and trusts everyone. Check request.user here.
    user, _ = User.objects.get_or_create(name__iexact=name, defaults={"name": name})
    if not connection.in_atomic_block:  # A TestCase must keep its connection.
        connection.close()  # It returns to the pool BEFORE the request waits.
    if not user.is_active:
        raise PermissionDenied
    return user.name


class MessagesView(View):
    def get(self, request: HttpRequest, user: str) -> JsonResponse:
        page = feed.sync(authorize(user), cursor_of(request), wait_s_of(request))
        if page.rows:
            authorize(user)  # The access may have ended during the wait.
        return JsonResponse(to_json(page))

    def post(self, request: HttpRequest, user: str) -> JsonResponse:
        seq = writes.send(authorize(user), field_of(request, "id"), field_of(request, "body"))
        return JsonResponse({"seq": str(seq)}, status=201)


class MessageView(View):
    def patch(self, request: HttpRequest, user: str, message_id: str) -> JsonResponse:
        seq = writes.edit(authorize(user), message_id, field_of(request, "body"))
        return JsonResponse({"seq": str(seq)})

    def delete(self, request: HttpRequest, user: str, message_id: str) -> JsonResponse:
        return JsonResponse({"seq": str(writes.delete(authorize(user), message_id))})


def stream(request: HttpRequest, user: str) -> StreamingHttpResponse:
    lines = events(authorize(user), cursor_of(request))
    return StreamingHttpResponse(lines, content_type="text/event-stream")


def events(inbox: str, after: str) -> Iterator[str]:
    # It holds at most one page, and the error that ends the follow.
    news: queue.Queue[tuple[seqsvr.Page, Future[None]] | Exception] = queue.Queue(2)

    def deliver(page: seqsvr.Page) -> Future[None]:
        sent: Future[None] = Future()  # The feed reads the next page once this is done.
        news.put((page, sent))
        return sent

    with feed.follow(inbox, after, deliver, on_error=news.put):
        yield ": connected\n\n"
        while True:
            try:
                item = news.get(timeout=HEARTBEAT_EVERY_S)
            except queue.Empty:
                yield ": heartbeat\n\n"  # Only a write reveals that the device has left.
                continue
            if isinstance(item, Exception):
                yield f"event: error\ndata: {json.dumps(str(item))}\n\n"
                return
            page, sent = item
            try:
                authorize(inbox)
            except PermissionDenied:
                return
            yield f"id: {page.resume}\ndata: {json.dumps(to_json(page))}\n\n"
            sent.set_result(None)


def cursor_of(request: HttpRequest) -> str:
    """A browser reconnects to its first URL, and sends its cursor in a header."""
    after = request.headers.get("Last-Event-ID") or request.GET.get("after", "0")
    try:
        seqsvr.position_of(after)  # A stream cannot change its status once it has begun.
    except ValueError as error:
        raise BadRequest("after must be the resume of a page, or 0") from error
    return after


def wait_s_of(request: HttpRequest) -> float:
    try:
        wait_s = float(request.GET.get("wait", "0"))
    except ValueError as error:
        raise BadRequest("wait must be a number") from error
    if not 0 <= wait_s <= WAIT_MAX_S:
        raise BadRequest(f"wait must be 0 to {WAIT_MAX_S} seconds")
    return wait_s


def field_of(request: HttpRequest, name: str) -> str:
    try:
        return str(json.loads(request.body)[name])
    except (ValueError, KeyError, TypeError) as error:
        raise BadRequest(f"the request must be JSON with the field {name}") from error


def to_json(page: seqsvr.Page) -> dict[str, object]:
    messages = [
        {"id": row.message_id, "seq": str(row.seq), "body": row.body, "deleted": row.is_deleted}
        for row in page.rows
    ]
    return {"upTo": page.cursor, "resume": page.resume, "more": page.more, "messages": messages}
