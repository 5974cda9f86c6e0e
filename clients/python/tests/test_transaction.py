"""Tests what is specific to Python. The scenarios of all languages run against a cluster."""

import asyncio
import sqlite3
from contextlib import asynccontextmanager, closing, nullcontext

import anyio
import pytest
import redis.asyncio

import seqsvr


@pytest.fixture
def async_client(gateway):
    return seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address))


@pytest.fixture
def db():
    with closing(sqlite3.connect(":memory:")) as db:
        db.execute("CREATE TABLE messages (seq)")
        yield db


def insert_into(db):
    return lambda seq: db.execute("INSERT INTO messages VALUES (?)", [seq]).rowcount


def rows_of(db):
    assert not db.in_transaction
    return db.execute("SELECT seq FROM messages").fetchall()


@pytest.mark.parametrize("error", [KeyError(), StopIteration(), KeyboardInterrupt()])
def test_any_error_rolls_back_frees_the_numbers_and_stays_the_same(gateway, client, db, error):
    with pytest.raises(type(error)) as caught, client.transaction(db):
        client.write("a", insert_into(db))
        raise error
    assert (caught.value, rows_of(db), gateway.ended()) == (error, [], {1: "cancelled"})


def test_interrupted_end_refuses_the_writes_of_other_threads(client, db, monkeypatch):
    def interrupt(_):
        raise KeyboardInterrupt

    transaction = client.transaction(db)
    monkeypatch.setattr(transaction, "_end", interrupt)
    with pytest.raises(KeyboardInterrupt), transaction:
        pass
    with pytest.raises(seqsvr.SeqError, match="nothing was stored"):
        client.write("a", insert_into(db), scope=transaction)
    assert rows_of(db) == []


def test_time_of_a_manual_reservation_counts(client, db, expire):
    with pytest.raises(seqsvr.ExpiredError), client.transaction(db):
        reservation = client.reserve("a")
        insert_into(db)(reservation.seq)
        reservation.settle()
        expire()
    assert rows_of(db) == []


def test_begin_must_be_a_context_manager_of_the_right_kind(client):
    @asynccontextmanager
    async def begin():
        yield

    for wrong in nullcontext, begin(), None:
        with pytest.raises(TypeError, match="begin must be a context manager"):
            client.transaction(wrong)


def test_failed_begin_leaves_no_scope_behind(gateway, client, db):
    db.close()
    with pytest.raises(sqlite3.ProgrammingError), client.transaction(db):
        pytest.fail("the block ran")
    client.write("a", str)
    assert gateway.ended() == {1: "settled"}


async def test_task_that_has_not_started_is_awaited(gateway, async_client, db):
    async with async_client, async_client.transaction(db):
        task = asyncio.create_task(async_client.write("a", insert_into(db)))
    assert (task.result(), rows_of(db), gateway.ended()) == (1, [(1,)], {1: "settled"})


async def test_gather_saves_nothing_after_a_sibling_has_failed(gateway, async_client, db):
    async def duplicate():
        raise KeyError

    async with async_client:
        with pytest.raises(KeyError):
            async with async_client.transaction(db):
                task = asyncio.create_task(async_client.write("a", insert_into(db)))
                await asyncio.gather(task, duplicate())
        with pytest.raises(seqsvr.SeqError, match="nothing was stored"):
            await task
    assert (rows_of(db), gateway.ended()) == ([], {1: "cancelled"})


@pytest.mark.parametrize("place", ["save", "block", "end"])
async def test_request_that_anyio_cancels_rolls_back_and_frees_its_numbers(
    gateway, async_client, db, place
):
    @asynccontextmanager
    async def begin():
        with anyio.CancelScope():  # It must end in the same task, and in order.
            try:
                yield
            finally:
                await asyncio.sleep(0)
                await asyncio.to_thread(int)
                db.rollback()

    async def cancel_at(here):
        if here == place:
            request.cancel()
            await anyio.sleep_forever()

    async with async_client:
        with anyio.CancelScope() as request:
            async with async_client.transaction(begin()):
                await async_client.write("a", lambda seq: [insert_into(db)(seq), cancel_at("save")])
                await cancel_at("block")
                request.cancel()
    assert (request.cancelled_caught, rows_of(db), gateway.ended()) == (True, [], {1: "cancelled"})


@pytest.mark.parametrize(
    ("hang", "limit_s"), [(anyio.sleep_forever, 0.01), (lambda: anyio.Lock().acquire(), 1000)]
)
async def test_rollback_that_hangs_is_cancelled_and_frees_nothing(
    gateway, async_client, monkeypatch, hang, limit_s
):
    @asynccontextmanager
    async def begin():
        try:
            yield
        finally:
            await hang()

    monkeypatch.setattr("seqsvr._cancellation.DELAY_MAX_S", limit_s)
    async with async_client:
        with anyio.CancelScope() as request:
            async with async_client.transaction(begin()):
                await async_client.write("a", str)
                request.cancel()
    assert (request.cancelled_caught, gateway.ended()) == (True, {})
