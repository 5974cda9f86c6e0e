"""test_examples.py runs this with `manage.py test` of the Django example."""

import uuid

from django.db import connection
from django.test import TestCase


class SyncViewTest(TestCase):
    def test_sync_sees_the_rows_of_the_test_without_another_connection(self):
        path, message = f"/inboxes/{uuid.uuid4()}/messages", {"id": "a", "body": "hello"}
        request_count = connection.pool.get_stats()["requests_num"]
        self.client.post(path, message, content_type="application/json")
        messages = [{**message, "seq": "1", "deleted": False}]
        page = {"upTo": "1", "resume": "r1", "more": False, "messages": messages}
        assert self.client.get(path).json() == page
        assert connection.pool.get_stats()["requests_num"] == request_count
