"""Makes its client, follower and feed on import, and answers each request with a new cursor."""

import os

if os.environ["PATCH"] == "before import":
    from gevent import monkey

    monkey.patch_all()

import json
import queue
import time
import uuid

import redis

import seqsvr

nodes = f"127.0.0.1:{os.environ['SEQSVR_PORT']}"
client = seqsvr.Client(redis.Redis(), nodes=nodes, is_visible=lambda counter, seq: True)
follower = seqsvr.Follower(client)
inbox = uuid.uuid4().hex


def report(cursor):
    """Two readers share the pipe. `print` writes a line in pieces, which they would mix."""
    os.write(1, f"{os.getpid()} {cursor}\n".encode())


# The master's own readers report its process and each new cursor.
client.write(inbox, str)
inherited = follower.add(inbox, 0, lambda new: report(new.up_to))
while inherited.cursor == 0:
    time.sleep(0.01)
feed = client.feed(
    lambda *_: [], lambda batch: ",".join(it[1] for it in json.loads(batch)), trust_settles=True
)
feed.follow(inbox, None, lambda page: report(page.cursor))
assert feed.sync(inbox).cursor == "1"


def app(request, start_response):
    seq, ranges = client.scope(lambda _: client.write(inbox, str)), queue.Queue()
    reader = follower.add(inbox, seq - 1, ranges.put)
    up_to = ranges.get().up_to
    follower.remove(reader)
    pages, resume = queue.Queue(), seqsvr.resume_at(seq - 1)
    with feed.follow(inbox, resume, pages.put):
        assert pages.get().cursor == feed.sync(inbox, resume, wait_s=30).cursor == str(up_to)
    start_response("200 OK", [])
    return [str(up_to).encode()]
