"""Runs the calls of library.ts on keys, with seqsvr.asyncio."""

import asyncio
import os
import sys
from collections.abc import Iterable

import redis.asyncio

import seqsvr.asyncio

client = seqsvr.asyncio.Client(
    redis.asyncio.Redis.from_url(os.environ["SEQSVR_URL"]),
    nodes=os.environ.get("SEQSVR_NODES"),
    cluster=os.environ.get("SEQSVR_CLUSTER"),
)
replies: dict[str, asyncio.Queue[str]] = {}


async def run(call_id: str, verb: str, args: list[str]) -> None:
    async def ask(event: str, values: Iterable[int]) -> None:
        print(call_id, event, *values, flush=True)
        assert await replies[call_id].get() == "ok"

    try:
        if verb == "next":
            print(call_id, "ok", await client.next(args[0]), flush=True)
        elif verb == "write":
            seqs = await client.write_many(args, lambda seqs: ask("store", seqs), repeatable=True)
            print(call_id, "ok", *seqs, flush=True)
        else:
            async for new in client.follow(args[0], int(args[1]), early=verb == "followEarly"):
                await ask("read", new)
    except Exception as error:
        print(call_id, "error", error, flush=True)


async def main() -> None:
    tasks = []
    while line := await asyncio.to_thread(sys.stdin.readline):
        call_id, verb, *args = line.split()
        if verb == "reply":
            replies[call_id].put_nowait(args[0])
        else:
            replies[call_id] = asyncio.Queue()
            tasks.append(asyncio.create_task(run(call_id, verb, args)))


asyncio.run(main())
