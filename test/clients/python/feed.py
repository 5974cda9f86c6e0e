"""Runs the requests of feed/driver.ts with the blocking client."""

import json
import logging
import os
import socket
import sys
import threading
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import nullcontext
from contextvars import ContextVar
from functools import partial
from typing import Any

import redis

import seqsvr

caller: ContextVar[str] = ContextVar("caller", default="nobody")
printing = threading.Lock()


def say(*words: object) -> None:
    with printing:
        print(*words, flush=True)


def say_page(call_id: str, page: seqsvr.Page) -> None:
    say(call_id, "page", page.cursor, page.resume, str(page.more).lower(), *page.rows)
    page.rows[:] = ["0:overwritten:"]


def say_error(call_id: str, error: Exception) -> None:
    if isinstance(error, seqsvr.SeqError):
        say(call_id, "error", error.code, f"{error.argument or ''}:", *str(error).split())
    else:
        say(call_id, "error", "database")


class Warnings(logging.Handler):
    """Prints what the library logs, for the newest feed."""

    call_id = ""

    def emit(self, record: logging.LogRecord) -> None:
        say(self.call_id, "warning", *record.getMessage().split())


warnings = Warnings()
logging.getLogger("seqsvr").addHandler(warnings)


def options_of(call_id: str, args: list[str], ask: Callable[[int, str], object]) -> dict[str, Any]:
    port, page_size, concurrency, timeout_ms = map(int, args[:4])
    return {
        "read": lambda id, after, limit: ask(port, f"read {id} {after} {limit} {caller.get()}"),
        "raise_marks": (lambda batch: ask(port, f"raise {batch}")) if args[5] == "true" else None,
        "seq": lambda row: row.split(":")[0],
        "page_size": page_size,
        "concurrency": concurrency,
        "timeout_s": timeout_ms / 1000,
        "early": args[4] == "true",
        "shared": args[6] == "true",
        "trust_settles": args[8] == "true",
        "on_error": lambda error, id: say(call_id, id),
        "counter": counter_of if args[7] == "true" else None,
    }


def counter_of(id: str) -> seqsvr.Counter:
    name = id.split("#")[0]
    return int(name.removeprefix("uid:")) if name.startswith("uid:") else name


def cursors_of(args: list[str]) -> dict[str, str]:
    return dict(zip(args[1].split(",")[1:], args[2].split(",")[1:], strict=True))


def parse_answer(request: str, answer: bytes) -> str | list[str]:
    if not answer.startswith(b"ok"):
        raise OSError("database")
    words = answer.decode().split()[1:]
    return words if request.startswith("read") else "".join(words)


def ask(port: int, request: str) -> str | list[str]:
    with socket.create_connection(("127.0.0.1", port)) as connection:
        connection.sendall(f"{request}\n".encode())
        return parse_answer(request, connection.makefile("rb").read())


def main() -> None:
    client = seqsvr.Client(redis.Redis.from_url(os.environ["SEQSVR_URL"]))
    feeds, follows, replies = {}, {}, {}

    def sync(call_id: str, verb: str, args: list[str]) -> None:
        caller.set(args[3])
        try:
            with client.transaction(nullcontext()) if args[5] == "true" else nullcontext():
                if verb == "sync":
                    say_page(call_id, feeds[args[0]].sync(args[1], args[2], int(args[4]) / 1000))
                elif verb == "present":
                    say(call_id, "result", feeds[args[0]].present(args[1]))
                else:
                    say(call_id, "result", json.dumps(feeds[args[0]].sync_many(cursors_of(args))))
        except (OSError, seqsvr.SeqError) as error:
            say_error(call_id, error)

    def deliver(call_id: str, page: seqsvr.Page) -> Future[None]:
        replies[call_id] = Future()
        say_page(call_id, page)
        return replies[call_id]

    for line in sys.stdin:
        call_id, verb, *args = line.split()
        if verb == "feed":
            feeds[call_id] = client.feed(**options_of(call_id, args, ask))
            warnings.call_id = call_id
            say(call_id, "ok")
        elif verb == "close":
            feeds[args[0]].close()
            client.write("other", str)
            say(call_id, "ok")
        elif verb in ("sync", "syncMany", "present"):
            threading.Thread(target=sync, args=(call_id, verb, args), daemon=True).start()
        elif verb == "follow":
            caller.set(args[3])
            follows[call_id] = feeds[args[0]].follow(
                args[1], args[2], partial(deliver, call_id), on_error=partial(say_error, call_id)
            )
        elif verb == "reply":
            replies[call_id].set_result(None)
        else:
            follows.pop(call_id).close()


if __name__ == "__main__":
    main()
