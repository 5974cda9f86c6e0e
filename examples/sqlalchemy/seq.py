"""The client, with the visibility check, which finds forgotten transactions in development."""

import os

import redis
from sqlalchemy import create_engine, exists, select
from tables import OPTIONS, URL, Message

import seqsvr

# The check has a pool of its own, because writers could otherwise take all of its connections.
check_engine = create_engine(URL, **OPTIONS)


def is_visible(inbox: str, seq: int) -> bool:
    with check_engine.connect() as connection:
        return connection.scalar(select(exists().where(Message.inbox == inbox, Message.seq >= seq)))


client = seqsvr.Client(
    redis.Redis.from_url(os.environ.get("SEQSVR_URL", "redis://127.0.0.1:7078")),
    is_visible=is_visible if os.environ.get("DEVELOPMENT") else None,
)
