"""test_examples.py runs this with `manage.py test` of the Django example."""

import uuid

from django.db import connection
from django.test import TestCase


class SyncViewTest(TestCase):
    def test_sync_sees_the_rows_of_the_test_without_another_connection(self):
        user = uuid.uuid4()
        path, message = f"/inboxes/{user}/messages", {"id": "a", "body": "hello"}
        request_count = connection.pool.get_stats()["requests_num"]
        self.client.post(path, message, content_type="application/json")
        page = self.client.get(f"/sync/{user}").json()
        assert page["rows"] == [{**message, "seq": "1", "deleted": False}]
        assert page["resume"].startswith("r1~")
        assert connection.pool.get_stats()["requests_num"] == request_count
