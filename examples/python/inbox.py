"""Takes a number, then writes each line of the input to an inbox while it follows that inbox."""

import os
import sys
import threading
import time
import uuid
from collections.abc import Callable, Iterator

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

client = redis.Redis.from_url(
    os.environ.get("SEQSVR_URL", "redis://127.0.0.1:7078"),
    decode_responses=True,
    socket_timeout=6,  # The server holds a command for up to 4.5 s during a takeover.
    retry=Retry(ConstantBackoff(0.2), 50),  # A repeat can cause a gap, but never a duplicate.
)


class RolledBack(Exception):
    """Raised by `store` only after its ROLLBACK has succeeded."""


def write(key: str, store: Callable[[int], None]) -> int:
    """Stores a record so that no follower misses it. After an error, write the record again.

    `store` must commit an upsert by the record's id, because it runs again if it was late.
    """
    for _ in range(5):
        steady, wall = time.monotonic(), time.time()  # The first stops during a suspend.
        ticket, seq = client.execute_command("SEQ.RESERVE", "KEY", key)
        try:
            store(int(seq))  # Any other error leaves the outcome unknown: let the ticket expire.
        except RolledBack:
            client.execute_command("SEQ.CANCEL", ticket)
            raise
        elapsed_ms = int(max(time.monotonic() - steady, time.time() - wall) * 1000) + 1
        late_keys = client.execute_command("SEQ.SETTLE", ticket, elapsed_ms)
        if not late_keys:
            return int(seq)
    raise TimeoutError("the record was late five times")


def follow(key: str, cursor: int) -> Iterator[tuple[int, int]]:
    """Yields adjacent ranges (after, up_to] in which no further record can appear."""
    while True:
        for _, up_to in client.execute_command("SEQ.STABLE", "BLOCK", 1000, "KEY", key, cursor):
            if isinstance(up_to, Exception):
                raise up_to
            yield cursor, int(up_to)
            cursor = int(up_to)


rows: dict[uuid.UUID, tuple[int, str]] = {}  # Stands for your database.


def send(inbox: str, text: str) -> int:
    record_id = uuid.uuid4()

    def store(seq: int) -> None:
        if not text:
            raise RolledBack("the text is empty")
        rows[record_id] = (seq, text)

    return write(inbox, store)


def main() -> None:
    inbox = os.environ.get("INBOX", "inbox/guido")
    print("next", client.incr("tickets"), flush=True)
    last_seq, cursor = 0, 0

    def receive() -> None:
        nonlocal cursor
        for after, up_to in follow(inbox, cursor):
            for seq, text in sorted(row for row in rows.copy().values() if after < row[0] <= up_to):
                print("received", seq, text, flush=True)
            cursor = up_to  # Save this, never the highest number that you have read.

    follower = threading.Thread(target=receive, daemon=True)
    follower.start()
    for line in sys.stdin:
        try:
            last_seq = send(inbox, line.strip())
        except RolledBack as error:
            print("rolled back:", error, file=sys.stderr)
    while cursor < last_seq and follower.is_alive():
        time.sleep(0.05)
    sys.exit(0 if follower.is_alive() else 1)


if __name__ == "__main__":
    main()
