"""Runs the calls of transactions/driver.ts. The argument `asyncio` selects that client."""

import asyncio
import contextvars
import os
import queue
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager

import redis.asyncio

import seqsvr

URL = os.environ["SEQSVR_URL"]
calls: dict[str, Call] = {}


def is_visible(counter: str, seq: int) -> bool:
    if counter.startswith("blind/"):
        raise OSError("check")
    return True


def kind_of(error: BaseException) -> str:
    if isinstance(error, seqsvr.SeqError):
        kind = "expired" if isinstance(error, seqsvr.ExpiredError) else error.code
        if isinstance(error, seqsvr.LateCommitError):
            kind = f"lateCommit {len(error.late)}"
        return f"{kind} {'retryable' if error.retryable else 'final'}"
    return str(error) if isinstance(error, Exception) else "hangUp"


class Call:
    """It also stands for the database's transaction and its session."""

    def __init__(self, call_id: str, parent: str, caller: str, key: str = "") -> None:
        self.id, self.parent, self.key = call_id, calls.get(parent), key
        self.client = other if caller == "other" else client
        self.options = {"independent": caller == "independent"}
        self.context = self.parent.context.copy() if self.parent else contextvars.Context()

    def say(self, *words: object) -> None:
        os.write(1, (" ".join(map(str, [self.id, *words])) + "\n").encode())

    @contextmanager
    def reporting(self) -> Iterator[None]:
        try:
            yield
            self.say("ok")
        except BaseException as error:
            self.error = error
            self.say("error", kind_of(error))

    def obey(self, event: str, reply: str, cause: BaseException | None) -> bool:
        if reply.startswith("40"):
            cause = Exception()
            cause.sqlstate = reply
        if reply.startswith(("40", "wrap", "fail")):
            raise RuntimeError(event) from (None if reply == "fail" else cause)
        if reply == "rollBack":
            raise seqsvr.RolledBack("rolledBack")
        if reply == "hangUp":
            raise SystemExit
        if reply.startswith("raise:"):
            raise calls[reply.removeprefix("raise:")].error
        return reply == "swallow"


class BlockingCall(Call):
    def start(self) -> None:
        self.replies = queue.Queue()
        self.reply = self.replies.put
        if self.key and self.parent and not self.options["independent"]:
            self.options, self.context = {"scope": self.parent.scope}, contextvars.Context()
        threading.Thread(target=self.context.run, args=[self.run], daemon=True).start()

    def run(self) -> None:
        with self.reporting():
            if self.key:
                self.client.write(self.key, lambda seq: self.ask("store", seq), **self.options)
                return
            self.scope = self.client.transaction(self, **self.options)
            with self.scope:
                self.context = contextvars.copy_context()
                self.ask("work")

    def ask(self, event: str, *values: int, cause: BaseException | None = None) -> bool:
        self.say(event, *values)
        return self.obey(event, self.replies.get(), cause)

    def flush(self) -> None:
        self.ask("flush")

    def __enter__(self) -> Call:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        return self.ask("rollback" if error else "commit", cause=error)


class AsyncCall(Call):
    def start(self) -> None:
        self.replies = asyncio.Queue()
        self.task = self.context.run(asyncio.create_task, self.run())

    def reply(self, reply: str) -> None:
        if reply == "hangUp":
            self.task.cancel()
        else:
            self.replies.put_nowait(reply)

    async def run(self) -> None:
        with self.reporting():
            if self.key:
                await self.client.write(self.key, lambda it: self.ask("store", it), **self.options)
                return
            async with self.client.transaction(self, **self.options):
                self.context = contextvars.copy_context()
                await self.ask("work")

    async def ask(self, event: str, *values: int, cause: BaseException | None = None) -> bool:
        self.say(event, *values)
        return self.obey(event, await self.replies.get(), cause)

    async def flush(self) -> None:
        await self.ask("flush")

    async def __aenter__(self) -> Call:
        return self

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> bool:
        return await self.ask("rollback" if error else "commit", cause=error)


async def main() -> None:
    while line := await asyncio.to_thread(sys.stdin.readline):
        call_id, *words = line.split()
        if call_id in calls:
            calls[call_id].reply(words[-1])
        else:
            calls[call_id] = (AsyncCall if is_async else BlockingCall)(call_id, *words[1:])
            calls[call_id].start()


is_async = "asyncio" in sys.argv
library, driver = (seqsvr.asyncio, redis.asyncio) if is_async else (seqsvr, redis)
client = library.Client(driver.Redis.from_url(URL), is_visible=is_visible)
other = library.Client(driver.Redis.from_url(URL))
asyncio.run(main())
