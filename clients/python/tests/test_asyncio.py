import asyncio

import pytest
import redis.asyncio
from support import SILENCE, eventually, until

import seqsvr.asyncio
from seqsvr._limiter import FIRST_LIMIT


@pytest.fixture
def client(gateway):
    return seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address))


async def cancel_when(work, condition):
    task = asyncio.ensure_future(work)
    await eventually(condition)
    task.cancel()
    with pytest.raises(asyncio.CancelledError):
        await task


def test_client_works_in_successive_loops(client):
    assert [asyncio.run(client.next("a")) for _ in range(2)] == [1, 2]


def test_blocking_and_asyncio_clients_reject_each_others_redis_client(gateway):
    with pytest.raises(TypeError):
        seqsvr.Client(redis.asyncio.Redis(**gateway.address))
    with pytest.raises(TypeError):
        seqsvr.asyncio.Client(redis.Redis(**gateway.address))


async def test_next_times_out_at_a_frozen_node(gateway, client):
    gateway.is_frozen = True
    with pytest.raises(redis.TimeoutError):
        await client.next("a", timeout_s=0.1)


async def test_next_waits_for_a_connection_at_max_connections(gateway):
    client = seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address, max_connections=1))
    assert sorted(await asyncio.gather(*(client.next("a") for _ in range(5)))) == [1, 2, 3, 4, 5]
    assert len(gateway.sessions) == 1


async def test_next_never_gets_the_reply_of_a_cancelled_call(gateway, client):
    released = []
    gateway.script["SEQ.NEXT"] = [lambda: until(lambda: released) or 99]
    await cancel_when(client.next("a"), lambda: not gateway.script["SEQ.NEXT"])
    released.append(True)
    assert await client.next("a") == 1


async def test_write_awaits_a_coroutine_that_save_returns(client):
    rows = asyncio.Queue()

    async def save(seq):
        return rows.put(seq)

    assert await client.write("a", save) == rows.get_nowait()


async def test_write_cancelled_before_save_frees_its_numbers(gateway, client):
    gateway.script["SEQ.RESERVE"] = [SILENCE]
    await cancel_when(client.write("a", pytest.fail), lambda: gateway.got["SEQ.RESERVE"])
    await client.aclose()
    assert gateway.got["SEQ.CANCEL"] == gateway.got["SEQ.RESERVE"]


async def test_write_cancelled_during_save_lets_its_numbers_expire(gateway, client):
    seqs = []
    await cancel_when(
        client.write("a", lambda seq: seqs.append(seq) or asyncio.Future()), seqs.copy
    )
    await client.aclose()
    assert gateway.got["SEQ.CANCEL"] == gateway.got["SEQ.SETTLE"] == []


async def test_write_cancelled_after_save_settles(gateway, client):
    with pytest.raises(asyncio.CancelledError):
        await asyncio.create_task(client.write("a", lambda seq: asyncio.current_task().cancel()))
    await client.aclose()
    # The cancellation may come after the send, and the same settle is then sent again.
    assert len(set(map(tuple, gateway.got["SEQ.SETTLE"]))) == 1


async def test_follow_survives_a_cancelled_wait_and_a_disconnect(gateway, client):
    reader = client.follow("a", 0)
    assert await anext(reader) == (0, 1, 1)
    await cancel_when(anext(reader), lambda: True)
    gateway.state = "2 2"
    gateway.hang_up()
    assert await anext(reader) == (1, 2, 2)
    await client.aclose()
    assert [new async for new in reader] == []


async def test_follow_unsubscribes_at_break_and_serves_other_readers(gateway, client):
    other = client.follow("b", 0)
    async for _ in client.follow("a", 0):
        break
    await eventually(lambda: gateway.got["UNSUBSCRIBE"] == [["early:key:a"]])
    assert await anext(other) == (0, 1, 1)


async def test_devices_follow_one_counter_with_their_own_cursors(gateway, client):
    gateway.state = "5 5"
    phone, laptop = client.follow("a", 0), client.follow("a", 3)
    assert (await anext(phone), await anext(laptop)) == ((0, 5, 5), (3, 5, 5))
    await laptop.aclose()
    gateway.publish("6 6")
    assert await anext(phone) == (5, 6, 6)
    assert gateway.got["UNSUBSCRIBE"] == []


async def test_follow_raises_for_a_cursor_ahead(gateway, client):
    gateway.script["SEQ.STABLE"] = [[["a", Exception("REFUSED OUT_OF_RANGE: ahead")]]]
    with pytest.raises(seqsvr.CursorAheadError):
        await anext(client.follow("a", 9))


async def test_writes_are_limited_after_a_stall_until_the_database_recovers(
    gateway, client, expire
):
    running = []

    async def save(seq):
        running.append(commit := asyncio.Future())
        if await commit == "nested":
            await client.write("b", str)

    def commit_all(result=None):
        while running:
            running.pop().set_result(result)

    async def start_unlimited():
        writes = asyncio.gather(*(client.write("a", save, repeatable=True) for _ in range(20)))
        await eventually(lambda: len(running) == 20)
        return writes

    writes = await start_unlimited()
    expire()
    commit_all()
    await eventually(lambda: len(gateway.got["SEQ.SETTLE"]) == 20 and len(running) >= FIRST_LIMIT)
    with pytest.raises(seqsvr.SeqError) as refusal:
        await client.write("a", pytest.fail, timeout_s=0.1)
    await cancel_when(client.write("a", pytest.fail), lambda: True)
    assert refusal.value.code == "RESOURCE_EXHAUSTED"
    assert len(gateway.got["SEQ.RESERVE"]) == 20 + FIRST_LIMIT
    while not writes.done():
        commit_all("nested")
        await eventually(lambda: running or writes.done())
    await writes
    writes = await start_unlimited()
    commit_all()
    await writes
