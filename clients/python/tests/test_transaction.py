"""Tests what is specific to Python. The scenarios of all languages run against a cluster."""

import asyncio
import sqlite3
from contextlib import asynccontextmanager, closing, contextmanager, nullcontext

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


class Conflict(Exception):
    sqlstate = "40001"


@contextmanager
def lost_rollback():
    try:
        yield
    except Conflict as error:
        raise OSError("the ROLLBACK failed") from error


@contextmanager
def conflict_at_commit():
    yield
    raise Conflict


def runs_of(client, error, begin=nullcontext, **options):
    runs = []

    def work(_):
        runs.append(None)
        if error:
            raise error

    with pytest.raises(Exception):  # noqa: B017
        client.transaction(begin, work, **options)
    return len(runs)


@pytest.mark.parametrize(
    ("error", "begin", "count"),
    [
        (Conflict(), nullcontext, 5),
        (Exception(1213, "Deadlock found"), nullcontext, 5),
        (Exception(1644, "a reader has passed this number"), nullcontext, 5),
        (None, conflict_at_commit, 5),
        (Exception(1644, "leave a tombstone"), nullcontext, 1),
        (Conflict(), lost_rollback, 1),
    ],
)
def test_repeatable_work_runs_again_only_after_a_certain_rollback(client, error, begin, count):
    assert runs_of(client, error, begin, repeatable=True) == count


def test_only_the_outermost_transaction_repeats_and_only_if_it_may(client):
    assert runs_of(client, Conflict(), has_mark=True) == 1
    with client.transaction(nullcontext()):
        assert runs_of(client, Conflict(), repeatable=True) == 1
        assert runs_of(client, Conflict(), repeatable=True, independent=True) == 5


async def test_expired_work_runs_again_under_a_new_number(gateway, async_client, db, expire):
    async def work(_):
        if (seq := await async_client.write("a", insert_into(db))) == 1:
            expire()
        return seq

    async with async_client:
        assert await async_client.transaction(lambda: db, work, repeatable=True) == 2
    assert rows_of(db) == [(2,)]


def test_late_commit_is_a_success_only_with_the_mark(client, expire):
    @contextmanager
    def slow_commit():
        yield
        expire()

    with pytest.raises(seqsvr.LateCommitError) as caught:
        client.transaction(slow_commit, lambda _: client.write("a", str), repeatable=True)
    assert caught.value.result == 1
    assert client.transaction(slow_commit, lambda _: client.write("a", str), has_mark=True) == 2
    with client.transaction(slow_commit(), has_mark=True):
        client.write("a", str)


def test_forms_of_transaction_cannot_be_mixed(client):
    with pytest.raises(TypeError, match="a with block cannot be repeated"):
        client.transaction(nullcontext(), repeatable=True)
    with pytest.raises(TypeError, match="without the parentheses"):
        client.transaction(conflict_at_commit(), str)
