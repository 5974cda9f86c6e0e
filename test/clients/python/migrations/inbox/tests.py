from uuid import uuid4

from django.test import TestCase
from manual import client

from inbox.models import Message


class Sync(TestCase):
    def test_the_view_returns_the_uncommitted_row(self):
        inbox = uuid4().hex
        seq = client.write(inbox, lambda seq: Message.objects.create(inbox=inbox, seq=seq))
        page = self.client.get(f"/{inbox}").json()
        self.assertEqual(([row["seq"] for row in page["rows"]], page["cursor"]), ([seq], str(seq)))
