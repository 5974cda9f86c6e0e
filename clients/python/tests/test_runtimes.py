"""The library behaves the same with eager tasks, and with threads that inherit contexts."""

import asyncio
import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from contextvars import ContextVar
from pathlib import Path
from queue import Queue

import pytest
import redis.asyncio
from support import LIMIT_S, eventually

import seqsvr

LIBRARY = Path(seqsvr.__file__).parents[1]
tenant = ContextVar("tenant", default=None)


def read(id, after, limit):
    return [{"seq": 1}][after:]


@pytest.fixture
def async_client(gateway):
    return seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address))


@pytest.fixture
def pool():
    with ThreadPoolExecutor(1) as pool:
        yield pool


@pytest.mark.parametrize("shared", [False, True])
async def test_devices_get_a_new_row_with_eager_tasks(gateway, async_client, shared):
    asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
    gateway.state = "0 0"
    feed = async_client.feed(lambda *it: read(*it) if gateway.last else [], shared=shared)
    await feed.sync("a")  # This leaves a connection, so the next calls need not wait for one.
    devices = asyncio.gather(feed.sync("a", 0, wait_s=LIMIT_S), anext(feed.follow("a", 0)))
    await eventually(lambda: gateway.got["PING"])
    gateway.last = 1
    gateway.publish("1 1")
    assert [page.rows for page in await devices] == [[{"seq": 1}]] * 2


async def test_no_task_of_the_library_comes_from_the_task_factory(gateway, async_client):
    def factory(loop, work, **options):
        made.append(work)
        return asyncio.Task(work, loop=loop, **options)

    made = []
    asyncio.get_running_loop().set_task_factory(factory)
    await async_client.write("a", str)
    await anext(async_client.feed(read, lambda _: "1,0", shared=True).follow("a", 0))
    assert [it for it in made if Path(it.cr_code.co_filename).is_relative_to(LIBRARY)] == []


def test_reader_does_not_run_as_the_tenant_that_started_its_thread(client):
    seen = Queue()
    with seqsvr.Follower(client, workers=1) as follower:
        for name in "north", "south":
            with tenant.set(name):
                follower.add(name, 0, lambda _: seen.put(tenant.get()))
            assert seen.get(timeout=LIMIT_S) is None


def test_write_in_a_pool_does_not_join_the_scope_that_started_its_thread(gateway, client, pool):
    with client.scope():
        pool.submit(client.write, "a", str).result()
        assert gateway.ended() == {1: "settled"}
    pool.submit(client.write, "a", str).result()
    assert gateway.ended() == {1: "settled", 2: "settled"}


def test_scope_in_a_pool_outlasts_the_failed_scope_that_started_its_thread(gateway, client, pool):
    with suppress(OSError), client.scope():
        pool.submit(client.scope, lambda _: client.write("a", str)).result()
        raise OSError
    assert gateway.ended() == {1: "settled"}


def test_sync_in_a_pool_is_outside_the_scope_that_started_its_thread(client, pool):
    with client.scope():
        assert pool.submit(client.feed(read).sync, "a").result().rows == [{"seq": 1}]


def test_event_loop_in_a_pool_ignores_the_scope_that_started_its_thread(
    gateway, client, async_client, pool
):
    with client.scope():
        pool.submit(asyncio.run, async_client.write("a", str)).result()
        assert gateway.ended() == {1: "settled"}
    pool.submit(asyncio.run, async_client.write("a", str)).result()
    assert gateway.ended() == {1: "settled", 2: "settled"}


async def test_write_in_a_copy_of_the_context_joins_its_scope(gateway, client, async_client):
    async with async_client.scope():
        await asyncio.to_thread(client.write, "a", str)
        assert gateway.ended() == {}
    assert gateway.ended() == {1: "settled"}


def test_these_tests_also_pass_with_the_other_kind_of_threads():
    flag = f"thread_inherit_context={int(not sys.flags.thread_inherit_context)}"
    options = [__file__, "-k", "not other_kind and not task and not generated"]
    subprocess.run([sys.executable, "-B", "-X", flag, "-m", "pytest", *options], check=True)


def test_generated_grpc_code_can_be_imported_beside_the_library(tmp_path):
    (tmp_path / "seqsvr/v1").mkdir(parents=True)
    (tmp_path / "seqsvr/v1/seq_pb2.py").touch()
    program = "from seqsvr.v1 import seq_pb2; from seqsvr import Client"
    env = {**os.environ, "PYTHONPATH": os.pathsep.join([str(LIBRARY), *sys.path])}
    subprocess.run([sys.executable, "-B", "-c", program], cwd=tmp_path, env=env, check=True)
