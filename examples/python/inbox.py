"""Takes a number, then writes each line of the input to an inbox while it follows that inbox."""

import os
import sys
import time
import uuid

import redis

import seqsvr

url = os.environ.get("SEQSVR_URL", "redis://127.0.0.1:7078")
client = seqsvr.Client(redis.Redis.from_url(url), nodes=os.environ.get("SEQSVR_NODES"))
inbox = os.environ.get("INBOX", "inbox/guido")
rows: dict[uuid.UUID, tuple[int, str]] = {}  # Stands for your database.


def send(record_id: uuid.UUID, text: str) -> int:
    def store(seq: int) -> None:
        if not text:
            raise seqsvr.RolledBack("the text is empty")
        # Keep the higher number, or a delayed attempt would move the record behind a cursor.
        rows[record_id] = max(rows.get(record_id, (0, "")), (seq, text))

    return client.write(inbox, store)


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
        except seqsvr.RolledBack as error:
            print("rolled back:", error, file=sys.stderr)
    while reader.cursor < last_seq:
        time.sleep(0.05)
