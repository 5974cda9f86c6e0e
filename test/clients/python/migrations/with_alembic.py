"""Migrates with Alembic beside a device, and prints what that device ends with."""

from functools import partial
from uuid import uuid4

from alembic import command
from alembic.config import Config
from database import engine, raise_marks, read, read_on, send, with_driver
from manual import client, error_of, is_retryable

config = Config()
config.set_main_option("script_location", "revisions")
command.upgrade(config, "mark")
inbox, feed = uuid4().hex, client.feed(read, raise_marks)
with client.transaction(engine.begin()) as connection:
    for message_id in "abc":
        send(connection, inbox, message_id)
page = feed.sync(inbox, None)

command.upgrade(config, "head")
page = feed.sync(inbox, page.resume)
print("languages:", *(row.language for row in page.rows))


def rejection_of(change):
    sql = f"UPDATE messages SET {change}"
    return error_of(lambda: with_driver(lambda connection: connection.exec_driver_sql(sql)))


print("retryable:", *(is_retryable(rejection_of(it)) for it in ("language = 'de'", "inbox = 'x'")))

# This stands for a test that never commits. The raise has used the same pooled connection.
with engine.connect() as connection:
    send(connection, inbox, "uncommitted")
    in_test = client.feed(partial(read_on, connection)).sync(inbox, page.resume)
print("rows in and after a test:", len(in_test.rows), len(feed.sync(inbox, page.resume).rows))
