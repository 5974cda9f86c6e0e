"""Reads an inbox under row-level security, with a policy that checks the setting `app.tenant`.

Create the feed with `client.feed(read)`, and call its `sync` and `follow` inside
`with as_tenant(name):`. Never set `shared`, because one read would then serve several tenants.
"""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar

from sqlalchemy import func, orm, select
from sqlalchemy.ext.asyncio import async_sessionmaker, create_async_engine
from tables import OPTIONS, URL, Message, Session

tenant: ContextVar[str | None] = ContextVar("tenant", default=None)


@contextmanager
def as_tenant(name: str) -> Iterator[None]:
    token = tenant.set(name)
    try:
        yield
    finally:
        tenant.reset(token)  # This thread may serve another tenant next.


def select_own(session: orm.Session, inbox: str, after: int, limit: int) -> Sequence[Message]:
    # Without a tenant, the policy would hide every row, and the device's cursor would pass them.
    if not tenant.get():
        raise LookupError("a read needs a tenant")
    # The last argument ends the setting with the transaction, so no pooled connection keeps it.
    session.execute(select(func.set_config("app.tenant", tenant.get(), True)))
    newer = select(Message).where(Message.inbox == inbox, Message.seq > after)
    return session.scalars(newer.order_by(Message.seq).limit(limit)).all()


def read(inbox: str, after: int, limit: int) -> Sequence[Message]:
    with Session() as session:
        return select_own(session, inbox, after, limit)


# Only seqsvr.asyncio needs the rest of this file, which requires the package sqlalchemy[asyncio].
AsyncSession = async_sessionmaker(create_async_engine(URL, **OPTIONS))


async def read_async(inbox: str, after: int, limit: int) -> Sequence[Message]:
    async with AsyncSession() as session:
        return await session.run_sync(select_own, inbox, after, limit)
