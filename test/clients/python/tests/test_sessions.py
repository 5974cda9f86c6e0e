"""Runs shared reads on sessions of SQLAlchemy that their callback never closes."""

import asyncio
import gc
import os
import threading
import uuid
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis.asyncio
from sqlalchemy import BigInteger, create_engine, insert, select
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column, scoped_session, sessionmaker

import seqsvr
import seqsvr.asyncio

ADDRESS = {"host": "127.0.0.1", "port": int(os.environ["SEQSVR_PORT"])}


class Base(DeclarativeBase):
    pass


class Note(Base):
    __tablename__ = "notes"
    inbox: Mapped[str] = mapped_column(primary_key=True)
    seq: Mapped[int] = mapped_column(BigInteger, primary_key=True)


@pytest.fixture
def engine():
    # This is the default level of MariaDB and MySQL.
    engine = create_engine("postgresql+psycopg://", isolation_level="REPEATABLE READ")
    Base.metadata.create_all(engine)
    gc.disable()  # Otherwise a collection could return the connection of a dropped session.
    yield engine
    gc.enable()
    engine.dispose()


def read_with(db):
    def read(inbox, after, limit):
        newer = select(Note).where(Note.inbox == inbox, Note.seq > after)
        return db.scalars(newer.order_by(Note.seq).limit(limit)).all()

    return read


@pytest.mark.parametrize("scope", [None, threading.get_ident])
def test_shared_read_keeps_no_snapshot_or_connection_of_a_scoped_session(engine, scope):
    inbox, resume = uuid.uuid4().hex, "0"

    def store(seq):
        with engine.begin() as connection:
            connection.execute(insert(Note).values(inbox=inbox, seq=seq))

    with seqsvr.Client(redis.Redis(**ADDRESS)) as client:
        feed = client.feed(read_with(scoped_session(sessionmaker(engine), scope)), shared=True)
        for _ in range(20):
            seq = client.write(inbox, store)
            page = feed.sync(inbox, resume)
            resume = page.resume
            assert [row.seq for row in page.rows] == [seq], os.environ["MISSED_MESSAGE"]
        assert engine.pool.checkedout() == 0


def test_asyncio_fails_shared_reads_while_one_has_left_its_session_open(engine):
    db = scoped_session(sessionmaker(engine))

    def read_and_close(*request):
        with db() as session:
            return read_with(session)(*request)

    async def sync_in_turn():
        # With one thread, the second read uses the transaction that the first has begun.
        asyncio.get_running_loop().set_default_executor(ThreadPoolExecutor(1))
        async with seqsvr.asyncio.Client(redis.asyncio.Redis(**ADDRESS)) as client:
            feed = client.feed(lambda *request: asyncio.to_thread(read, *request), shared=True)
            read = read_with(db)
            for _ in range(2):
                with pytest.raises(TypeError, match="has left a transaction"):
                    await feed.sync(uuid.uuid4().hex)
            await asyncio.to_thread(db.close)
            read = read_and_close
            assert (await feed.sync(uuid.uuid4().hex)).rows == []

    asyncio.run(sync_in_turn())
