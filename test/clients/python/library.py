"""Runs the requests of library.ts with the library in clients/python."""

import os
import sys
import threading
from collections.abc import Iterable
from functools import partial
from queue import Queue
from urllib.parse import urlparse

import redis

import seqsvr

KINDS: dict[type, str] = {
    seqsvr.RolledBack: "rolledBack",
    seqsvr.LateError: "late",
    seqsvr.CursorAheadError: "cursorAhead",
}
url = urlparse(os.environ["SEQSVR_URL"])
assert url.hostname and url.port
# Unlike from_url(), the constructor turns on redis-py's own retries and reconnects.
client = seqsvr.Client(
    redis.Redis(
        host=url.hostname, port=url.port, password=url.password, ssl=url.scheme == "rediss"
    ),
    nodes=os.environ.get("SEQSVR_NODES"),
    cluster=os.environ.get("SEQSVR_CLUSTER"),
)
follower = seqsvr.Follower(client)
printing = threading.Lock()


class Call:
    def __init__(self, call_id: str, verb: str, args: list[str]) -> None:
        self.id = call_id
        self.replies: Queue[str] = Queue()
        self.reader: seqsvr.Reader | None = None
        counters = [int(name) if name.isdigit() else name for name in args]
        if verb in ("next", "write"):
            threading.Thread(target=self.run, args=(verb, counters), daemon=True).start()
            return
        self.reader = follower.add(
            counters[0],
            int(args[1]),
            lambda new: self.ask("read", new),
            early=verb == "followEarly",
            on_error=self.fail,
        )

    def run(self, verb: str, counters: list[seqsvr.Counter]) -> None:
        try:
            if verb == "next":
                self.say("ok", [client.next(counters[0])])
            else:
                store = partial(self.ask, "store")
                self.say("ok", client.write_many(counters, store, repeatable=True))
        except Exception as error:
            self.fail(error)

    def ask(self, event: str, values: Iterable[int]) -> None:
        self.say(event, values)
        reply = self.replies.get()
        if reply != "ok":
            raise seqsvr.RolledBack if reply == "rollBack" else OSError("failed")

    def fail(self, error: Exception) -> None:
        self.say("error", [KINDS.get(type(error), str(error))])

    def say(self, event: str, values: Iterable[object]) -> None:
        with printing:
            print(self.id, event, *values, flush=True)


calls: dict[str, Call] = {}
for line in sys.stdin:
    call_id, verb, *args = line.split()
    if verb == "reply":
        calls[call_id].replies.put(args[0])
    elif verb != "hangUp":
        calls[call_id] = Call(call_id, verb, args)
    elif reader := calls[call_id].reader:  # Nothing can interrupt a thread that writes.
        follower.remove(reader)
