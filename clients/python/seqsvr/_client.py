import logging
import secrets
import time
from collections.abc import Callable, Sequence
from typing import Any

import redis

Counter = str | int
"""A key with 1 to 512 bytes of UTF-8, or a uid. "42" and 42 are different counters."""

RESEND_EVERY_S = 0.2
RESEND_FOR_S = 30
ROUNDS_MAX = 5

log = logging.getLogger("seqsvr")


class RolledBack(Exception):
    """Raise it in `store` only after your ROLLBACK has succeeded, and never for a failed COMMIT."""


class LateError(Exception):
    """A record is committed, but readers may have passed it. Write it again."""


class Client:
    """Safe for many threads. It resends a command for up to 30 s while no gateway answers.

    Give the Redis client a `socket_timeout`, or a frozen gateway blocks a call for good.
    """

    def __init__(self, connection: redis.Redis) -> None:
        self.redis = connection

    def next(self, counter: Counter) -> int:
        """Returns a number above all earlier ones. Use `write` if the counter has readers."""
        return int(send(self.redis, "SEQ.NEXT", kind_of(counter), counter))

    def write(self, counter: Counter, store: Callable[[int], object]) -> int:
        """Does `write_many` for one counter."""
        return self.write_many([counter], lambda seqs: store(seqs[0]))[0]

    def write_many(
        self, counters: Sequence[Counter], store: Callable[[list[int]], object]
    ) -> list[int]:
        """Numbers a record for 1 to 1,000 keys, or as many uids, so that no reader misses it.

        `store` gets a number for each counter, and must return only after its commit. If it was
        late, it runs again with higher numbers, so it must upsert by the record's id and KEEP THE
        HIGHER NUMBER. `RolledBack` frees the numbers. After any other error of this call, the
        record may exist without reaching readers: write it again.
        """
        kinds = {kind_of(counter) for counter in counters}
        if len(kinds) != 1 or isinstance(counters, str):
            raise ValueError(f"a write needs a list of only keys or only uids, got {counters!r}")
        (kind,) = kinds
        names = [str(counter) for counter in counters]
        seqs: dict[str, int] = {}

        def store_all(taken: dict[str, int]) -> None:
            seqs.update(taken)
            store([seqs[name] for name in names])

        late = self._write_once(kind, names, store_all)
        for _ in range(ROUNDS_MAX - 1):
            try:
                late = late and self._write_once(kind, late, store_all)
            except Exception as error:
                # RolledBack would deny the commit of the first round.
                raise LateError(f"the record of {late} was late, and then failed") from error
        if late:
            raise LateError(f"the record of {late} was late {ROUNDS_MAX} times")
        return [seqs[name] for name in names]

    def _write_once(
        self, kind: str, names: list[str], store: Callable[[dict[str, int]], None]
    ) -> list[str]:
        """Reserves, stores and settles, and returns the names that were late."""
        steady, wall = time.monotonic(), time.time()  # The first stops during a suspend.
        # The id gives a resend the same numbers.
        ticket, *seqs = send(self.redis, "SEQ.RESERVE", "ID", secrets.token_hex(16), kind, *names)
        try:
            # After any other error the record may still be committed, so the ticket must run out.
            store(dict(zip(names, map(int, seqs), strict=True)))
        except RolledBack:
            try:
                send(self.redis, "SEQ.CANCEL", ticket)
            except redis.RedisError as error:
                log.warning("a cancel failed, so readers wait for the write timeout: %s", error)
            raise
        elapsed_ms = int(max(time.monotonic() - steady, time.time() - wall) * 1000) + 1
        return [text_of(name) for name in send(self.redis, "SEQ.SETTLE", ticket, elapsed_ms)]


def send(connection: redis.Redis, *words: str | int) -> Any:  # noqa: ANN401
    """Sends a command until it has a final answer. Every command of seqsvr is safe to repeat."""
    end = time.monotonic() + RESEND_FOR_S
    while True:
        try:
            return connection.execute_command(*words)  # type: ignore[no-untyped-call]
        except (redis.ConnectionError, redis.TimeoutError, redis.exceptions.TryAgainError) as error:
            if isinstance(error, redis.AuthenticationError) or time.monotonic() > end:
                raise
        time.sleep(RESEND_EVERY_S)


def kind_of(counter: Counter) -> str:
    return "key" if isinstance(counter, str) else "uid"


def text_of(reply: bytes | str) -> str:
    return reply.decode() if isinstance(reply, bytes) else reply
