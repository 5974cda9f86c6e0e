"""What a write does with the futures that its save returns."""

import asyncio
import inspect
from collections import deque
from concurrent.futures import Future

import pytest
import redis.asyncio
from support import LIMIT_S

import seqsvr
import seqsvr.asyncio


class ResponseFuture:
    """Imitates cassandra-driver. It ends as soon as something waits for it."""

    __module__ = "cassandra.cluster"

    def __init__(self, error=None, rows=()):
        self.error, self.rows, self.has_ended = error, rows, False

    def add_callbacks(self, callback, errback):
        self.has_ended = True
        for _ in range(2):  # The driver calls back for each page.
            errback(self.error) if self.error else callback(self.rows)

    def result(self):
        assert self.has_ended, "result() would block"
        if self.error:
            raise self.error
        return iter(self.rows)


class Endless(ResponseFuture):
    def add_callbacks(self, callback, errback):
        self.end = callback


@pytest.fixture(params=["blocking", "asyncio"])
def write(request, gateway, client):
    async def write_async(save, **options):
        async with seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address)) as client:
            return await asyncio.wait_for(client.write("a", save, **options), LIMIT_S)

    if request.param == "blocking":
        return lambda save, **options: client.write("a", save, **options)
    return lambda save, **options: asyncio.run(write_async(save, **options))


@pytest.mark.parametrize(
    "wrap",
    [
        lambda it: it,
        lambda it: [None, it],
        lambda it: {"inbox": [(it,)]},
        lambda it: {it},
        lambda it: {it: "inbox"},
        lambda it: {"inbox": it}.values(),
        lambda it: deque([it]),
    ],
)
def test_write_waits_for_a_future_of_cassandra(gateway, write, wrap):
    future = ResponseFuture()
    assert write(lambda seq: wrap(future)) == 1
    assert future.has_ended
    assert gateway.ended() == {1: "settled"}


@pytest.mark.parametrize("at", [0, 5_000])
def test_write_waits_for_a_future_at_either_end_of_a_large_collection(write, at):
    items = deque(range(5_000))
    items.insert(at, future := ResponseFuture())
    write(lambda seq: items)
    assert future.has_ended


def test_write_does_not_walk_a_large_table_that_its_save_returns(write):
    visited = []

    class Table(deque):
        def __iter__(self):
            return (visited.append(row) or row for row in super().__iter__())

    table = Table(range(200_000))
    assert write(lambda seq: table) == 1
    assert len(visited) <= 2_000


@pytest.mark.parametrize("wrap", [lambda it: it, lambda it: {"messages": it}, lambda it: [it]])
def test_write_searches_only_the_ends_of_a_large_dict_without_work(write, wrap):
    visited = set()

    class Row(dict):
        def values(self):
            visited.add(self["seq"])
            return super().values()

    table = {at: Row(seq=at) for at in range(20_000)}
    assert write(lambda seq: wrap(table)) == 1
    assert visited == {*range(1_000), *range(19_000, 20_000)}


@pytest.mark.parametrize("at", [0, 4_999])
@pytest.mark.parametrize("wrap", [lambda it: it, lambda it: {"saved": [it]}, lambda it: {it: 1}])
def test_write_searches_all_of_a_large_dict_with_work_at_one_end(write, wrap, at):
    table, futures = dict.fromkeys(range(5_000)), [ResponseFuture(), ResponseFuture()]
    table[at], table[2_500] = map(wrap, futures)
    write(lambda seq: table)
    assert all(it.has_ended for it in futures)


async def test_write_awaits_a_large_dict_of_coroutines(gateway):
    saved = []

    async def insert(at):
        saved.append(at)

    async with seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address)) as client:
        await client.write("a", lambda seq: {at: insert(at) for at in range(5_000)})
    assert saved == list(range(5_000))


def test_write_waits_for_all_futures_and_then_raises_the_first_failure(gateway, write):
    futures = [ResponseFuture(OSError("refused")), ResponseFuture(KeyError()), ResponseFuture()]
    with pytest.raises(OSError, match="refused"):
        write(lambda seq: futures)
    assert all(it.has_ended for it in futures)
    assert gateway.ended() == {}


def test_a_rollback_does_not_cancel_the_number_of_a_future_that_may_still_land(gateway, write):
    rolled_back = Future()
    rolled_back.set_exception(seqsvr.RolledBack())
    with pytest.raises(OSError, match="timed out"):
        write(lambda seq: [rolled_back, ResponseFuture(OSError("timed out"))])
    assert gateway.ended() == {}


def test_write_gives_up_all_futures_at_its_timeout(gateway, write):
    first, second = Endless(), Endless()
    with pytest.raises(redis.TimeoutError, match="future must finish"):
        write(lambda seq: [first, second], timeout_s=1)
    first.end([])  # A late answer must not raise in the driver's thread.
    assert not hasattr(second, "end")
    assert gateway.ended() == {}


def test_write_ignores_another_class_with_the_same_name_and_methods(write):
    future = type("ResponseFuture", (), {"add_callbacks": None, "result": None})()
    assert write(lambda seq: future) == 1


def test_a_scope_returns_the_finished_future_itself(client):
    future = ResponseFuture()
    assert client.scope(lambda scope: future) is future
    assert future.has_ended


async def test_the_loop_runs_while_a_write_waits_for_cassandra(gateway):
    loop = asyncio.get_running_loop()

    class EndedByTheLoop(ResponseFuture):
        def add_callbacks(self, callback, errback):
            loop.call_soon(super().add_callbacks, callback, errback)

    async with seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address)) as client:
        assert await client.write("a", lambda seq: EndedByTheLoop()) == 1


async def test_a_failure_lets_running_tasks_finish_but_starts_no_coroutine(gateway):
    saved, coroutines = [], []

    async def insert(name):
        await asyncio.sleep(0)
        saved.append(name)

    def save(seq):
        failed, cancelled = asyncio.Future(), asyncio.Future()
        failed.set_exception(OSError("refused"))
        cancelled.cancel()
        coroutines.append(insert("coroutine"))
        return [failed, cancelled, *coroutines, asyncio.create_task(insert("task"))]

    async with seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address)) as client:
        with pytest.raises(OSError, match="refused"):
            await client.write("a", save)
    assert saved == ["task"]
    assert inspect.getcoroutinestate(coroutines[0]) == inspect.CORO_CLOSED
