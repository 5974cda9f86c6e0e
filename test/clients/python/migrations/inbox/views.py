from django.db import connection
from django.db.models import F
from django.db.models.functions import Greatest
from django.http import JsonResponse
from django.urls import path
from manual import client, recipe

update_synced = recipe("def update_synced", F=F, Greatest=Greatest)


def read(inbox, after, limit):
    """Returns whichever columns the table has, as each deployment of an application would."""
    select = "SELECT * FROM messages WHERE inbox = %s AND seq > %s ORDER BY seq LIMIT %s"
    with connection.cursor() as cursor:
        cursor.execute(select, [inbox, after, limit])
        return [dict(zip([it[0] for it in cursor.description], row, strict=True)) for row in cursor]


def raise_marks(batch):
    with connection.cursor() as cursor:
        cursor.execute("CALL seqsvr_mark_try_raise_inboxes(%s)", [batch])
        return cursor.fetchone()[0]


feed = client.feed(read, raise_marks)
urlpatterns = [path("<inbox>", lambda request, inbox: JsonResponse(feed.sync(inbox, None)))]
