"""Migrates a Django project beside a device, and prints what that device ends with."""

from uuid import uuid4

import django
from django.apps import apps
from django.core.management import call_command
from django.db import connection
from inbox.views import feed, update_synced
from manual import client, error_of, is_retryable, recipe

django.setup()
User, Message = (apps.get_model("inbox", name) for name in ("User", "Message"))
call_command("migrate", "inbox", "0001", verbosity=0)
inbox, user = uuid4().hex, User.objects.create()
INSERT = "INSERT INTO messages (inbox, seq, sender_id) VALUES (%s, %s, %s)"
for _ in range(3):
    client.write(inbox, lambda seq: connection.cursor().execute(INSERT, [inbox, seq, user.pk]))
page = feed.sync(inbox, None)

call_command("migrate", verbosity=0)
page = feed.sync(inbox, page.resume)
print("languages:", *(row["language"] for row in page.rows))
late = error_of(lambda: Message.objects.update(language="de"))
moved = error_of(lambda: Message.objects.update(inbox="other"))
print("retryable:", is_retryable(late), is_retryable(moved))

recipe("user.delete()", update_synced=update_synced, Message=Message, user=user)
print("senders:", *(row["sender_id"] for row in feed.sync(inbox, page.resume).rows))
