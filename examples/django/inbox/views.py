import json
import queue
from collections.abc import Iterable, Iterator
from concurrent.futures import Future

from django.core.exceptions import BadRequest, ValidationError
from django.db import DataError, IntegrityError, transaction
from django.db.models.functions import Greatest
from django.http import HttpRequest, JsonResponse, StreamingHttpResponse
from django.views import View

import seqsvr

from .apps import client
from .models import Message

HEARTBEAT_EVERY_S = 2


def read(user: str, after: int, limit: int) -> Iterable[Message]:
    return Message.objects.filter(inbox=user, seq__gt=after).order_by("seq")[:limit]


feed = client.feed(read, counter=lambda user: f"inbox/{user}")


class MessagesView(View):
    def post(self, request: HttpRequest, user: str) -> JsonResponse:
        try:
            data = json.loads(request.body)
            message_id, body = str(data["id"]), str(data["body"])
        except (ValueError, KeyError, TypeError) as error:
            raise BadRequest("the request must be JSON with an id and a body") from error

        try:
            with client.transaction(transaction.atomic(durable=True)):
                seq = client.write(f"inbox/{user}", lambda seq: upsert(user, message_id, seq, body))
                if "spam" in body:  # Stands for any check that needs the transaction.
                    raise ValidationError("the message is spam")
        except ValidationError as error:
            return JsonResponse({"detail": error.message}, status=422)
        except (DataError, IntegrityError):
            return JsonResponse({"detail": "the database rejected the message"}, status=422)
        return JsonResponse({"seq": str(seq)}, status=201)

    def get(self, request: HttpRequest, user: str) -> JsonResponse:
        return JsonResponse(to_json(feed.sync(user, cursor_of(request))))


def upsert(user: str, message_id: str, seq: int, body: str) -> None:
    message, is_new = Message.objects.get_or_create(
        inbox=user, message_id=message_id, defaults={"seq": seq, "body": body}
    )
    # Keep the higher number, or a delayed attempt would move the message behind a cursor.
    if not is_new:
        Message.objects.filter(pk=message.pk).update(seq=Greatest("seq", seq))


def stream(request: HttpRequest, user: str) -> StreamingHttpResponse:
    return StreamingHttpResponse(events(user, cursor_of(request)), content_type="text/event-stream")


def events(user: str, after: int) -> Iterator[str]:
    pages: queue.Queue[tuple[seqsvr.Page, Future[None]]] = queue.Queue(1)
    errors: list[Exception] = []

    def deliver(page: seqsvr.Page) -> Future[None]:
        sent: Future[None] = Future()  # The feed reads the next page once this is done.
        pages.put((page, sent))
        return sent

    with feed.follow(user, after, deliver, on_error=errors.append):
        yield ": connected\n\n"
        while not errors:
            try:
                page, sent = pages.get(timeout=HEARTBEAT_EVERY_S)
            except queue.Empty:
                yield ": heartbeat\n\n"  # Only a write reveals that the device has left.
                continue
            yield f"data: {json.dumps(to_json(page))}\n\n"
            sent.set_result(None)
        yield f"event: error\ndata: {json.dumps(str(errors[0]))}\n\n"


def cursor_of(request: HttpRequest) -> int:
    try:
        return int(request.GET.get("after", "0"))
    except ValueError as error:
        raise BadRequest("after must be an integer") from error


def to_json(page: seqsvr.Page) -> dict[str, object]:
    messages = [{"id": row.message_id, "seq": str(row.seq), "body": row.body} for row in page.rows]
    return {"upTo": page.cursor, "more": page.more, "messages": messages}
