"""Takes a number, then writes each line of the input to an inbox while it follows that inbox."""

import os
import sys
import time
import uuid
from collections.abc import Iterator
from contextlib import contextmanager

import redis

import seqsvr

url = os.environ.get("SEQSVR_URL", "redis://127.0.0.1:7078")
client = seqsvr.Client(redis.Redis.from_url(url), nodes=os.environ.get("SEQSVR_NODES"))
inbox = os.environ.get("INBOX", "inbox/guido")
Rows = dict[uuid.UUID, tuple[int, str]]
rows: Rows = {}  # Stands for your database.


@contextmanager
def begin() -> Iterator[Rows]:
    """Stands for your database's transaction, which commits only if the block succeeds."""
    pending: Rows = {}
    yield pending
    rows.update(pending)


def send(record_id: uuid.UUID, text: str) -> int:
    with client.transaction(begin()) as pending:
        seq = client.write(inbox, lambda seq: pending.update({record_id: (seq, text)}))
        if not text:
            raise ValueError("the text is empty")
    return seq


def receive(new: seqsvr.Range) -> None:
    for seq, text in sorted(row for row in rows.copy().values() if new.after < row[0] <= new.up_to):
        print("received", seq, text, flush=True)
    # A real reader saves new.up_to here, never the highest number that it has read.


print("next", client.next("tickets"), flush=True)
with seqsvr.Follower(client) as follower:
    reader, last_seq = follower.add(inbox, 0, receive), 0
    for line in sys.stdin:
        try:
            last_seq = send(uuid.uuid4(), line.strip())
        except ValueError as error:
            print("rolled back:", error, file=sys.stderr)
    while reader.cursor < last_seq:
        time.sleep(0.05)
