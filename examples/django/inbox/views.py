import json
import queue
from collections.abc import Iterator

from django.core.exceptions import BadRequest, ValidationError
from django.db import DataError, IntegrityError, connection, transaction
from django.db.models.functions import Greatest
from django.http import HttpRequest, JsonResponse, StreamingHttpResponse
from django.views import View

import seqsvr

from .apps import client, follower
from .models import Message

HEARTBEAT_EVERY_S = 2
UNSENT_RANGES_MAX = 100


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
        after = cursor_of(request)
        up_to = client.stable(f"inbox/{user}", after)  # BEFORE any reading transaction begins.
        return JsonResponse(read_page(user, after, up_to))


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
    # A full queue fails the read, so a slow device gets that range later and blocks nobody.
    ranges: queue.Queue[seqsvr.Range] = queue.Queue(UNSENT_RANGES_MAX)
    errors: list[Exception] = []
    reader = follower.add(f"inbox/{user}", after, ranges.put_nowait, on_error=errors.append)
    try:
        yield ": connected\n\n"
        while not errors:
            try:
                new = ranges.get(timeout=HEARTBEAT_EVERY_S)
            except queue.Empty:
                yield ": heartbeat\n\n"  # Only a write reveals that the device has left.
                continue
            page = read_page(user, new.after, new.up_to)
            connection.close()  # This returns it to the pool while the stream waits.
            yield f"data: {json.dumps(page)}\n\n"
        yield f"event: error\ndata: {json.dumps(str(errors[0]))}\n\n"
    finally:
        follower.remove(reader)


def cursor_of(request: HttpRequest) -> int:
    try:
        return int(request.GET.get("after", "0"))
    except ValueError as error:
        raise BadRequest("after must be an integer") from error


def read_page(user: str, after: int, up_to: int) -> dict[str, object]:
    rows = Message.objects.filter(inbox=user, seq__gt=after, seq__lte=up_to).order_by("seq")
    messages = [{"id": row.message_id, "seq": str(row.seq), "body": row.body} for row in rows]
    return {"upTo": str(up_to), "messages": messages}
