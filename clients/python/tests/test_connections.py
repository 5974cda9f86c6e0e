import asyncio
import contextlib
import gc
import inspect
import itertools
import os
import signal
import socket
import ssl
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest
import redis.asyncio
import trustme
import truststore
import valkey.asyncio
from support import LIMIT_S, SILENCE, eventually, until

import seqsvr.asyncio
from seqsvr._transport.batcher import GATHER_S
from seqsvr._transport.connections import CONNECT_PAUSE_S, CONNECTING_POLLS_MAX, CONNECTIONS_MAX


@pytest.fixture(params=[redis.Redis, redis.asyncio.Redis, valkey.Valkey, valkey.asyncio.Valkey])
def connect(request, gateway):
    """Returns a function that makes a client. Each call of an asyncio client gets its own loop."""

    def make(**options):
        settings = request.param(**gateway.address, socket_timeout=1000, **options)
        if "asyncio" not in request.param.__module__:
            return seqsvr.Client(settings)
        client = seqsvr.asyncio.Client(settings)
        return Mock(
            next=lambda *args, **more: asyncio.run(client.next(*args, **more)),
            stable=lambda *args, **more: asyncio.run(client.stable(*args, **more)),
        )

    return make


def start_one_by_one(threads, client, gateway, count):
    """Returns the futures of calls that each have a batch of their own."""
    calls = []
    while len(calls) < count:
        calls.append(threads.submit(client.next, "a"))
        until(lambda: len(gateway.got["SEQ.NEXT"]) >= len(calls))
    return calls


def test_many_threads_and_loops_reuse_a_bounded_number_of_connections(gateway, connect):
    client, released = connect(), threading.Event()
    gateway.script["SEQ.NEXT"] = [lambda: released.wait(LIMIT_S) and 1] * 200
    with ThreadPoolExecutor(150) as threads:
        calls = start_one_by_one(threads, client, gateway, CONNECTIONS_MAX // 2 + 1)
        while len(calls) < 150:
            calls.append(threads.submit(client.next, "a"))
            time.sleep(2 * GATHER_S)
        released.set()
        assert [it.result() for it in calls] == [1] * 150
    assert len(gateway.sessions) <= CONNECTIONS_MAX


def test_long_polls_leave_connections_for_other_calls(gateway, connect):
    client = connect()
    gateway.script["SEQ.STABLE"] = [SILENCE] * 100
    with ThreadPoolExecutor(100) as threads:
        polls = threads.map(lambda _: client.stable("a", 0, wait_s=60), range(100))
        until(lambda: not gateway.script["SEQ.STABLE"])
        assert client.next("a") == 1
        gateway.hang_up()
        assert list(polls) == [0] * 100


async def test_dropped_client_leaves_it_to_the_loop_to_close_its_sockets(gateway):
    client = seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address))
    await client.next("a")
    (connection,) = (await client._io._state()).idle
    descriptor = connection._writer.get_extra_info("socket").fileno()
    gateway.hang_up()
    await connection._reader.read()
    await asyncio.sleep(0)
    del client, connection
    gc.collect()
    assert os.fstat(descriptor)


def test_hanging_dns_holds_a_bounded_number_of_threads(client, monkeypatch):
    released = threading.Event()
    lookup = Mock(side_effect=lambda *_: released.wait(LIMIT_S) and [])
    monkeypatch.setattr(socket, "getaddrinfo", lookup)
    for _ in range(200):
        with pytest.raises(redis.TimeoutError):
            client.next("a", timeout_s=0.001)
    released.set()
    assert lookup.call_count < 100


@pytest.fixture
def trusted(gateway, tmp_path):
    """Turns TLS on, and returns the file of the root certificate."""
    authority, path = trustme.CA(), tmp_path / "ca.crt"
    authority.cert_pem.write_to_path(path)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    authority.issue_cert("127.0.0.1").configure_cert(context)

    def accept():
        plain, address = gateway.socket.accept()
        return context.wrap_socket(plain, server_side=True), address

    gateway.get_request = accept
    return path


def test_connections_share_a_tls_context_until_its_files_change(
    gateway, connect, trusted, monkeypatch
):
    monkeypatch.setattr(
        ssl, "create_default_context", build := Mock(wraps=ssl.create_default_context)
    )
    client, root = connect(ssl=True, ssl_ca_certs=str(trusted)), trusted.read_bytes()
    for _ in range(3):
        client.next("a")
        gateway.hang_up()
    assert build.call_count == 1
    trustme.CA().cert_pem.write_to_path(trusted)
    with pytest.raises(redis.ConnectionError):
        client.next("a", timeout_s=2)
    trusted.write_bytes(root)
    assert client.next("a") > 3


def test_broken_tls_connection_does_not_fail_the_next_one(gateway, connect, trusted):
    client = connect(ssl=True, ssl_ca_certs=str(trusted))
    for count in range(1, 10):
        client.next("a")
        assert len(gateway.sessions) == count
        gateway.hang_up()


def test_truststore_checks_every_connection(gateway, connect, trusted, monkeypatch):
    monkeypatch.setattr(ssl, "SSLContext", truststore.SSLContext)
    monkeypatch.setattr(sys.modules["truststore._api"], "_verify_peercerts_impl", verify := Mock())
    client = connect(ssl=True, ssl_ca_certs=str(trusted))
    for count in 1, 2:
        verify.reset_mock()
        client.next("a")
        assert verify.called and len(gateway.sessions) == count
        gateway.hang_up()


def has_closed_all(gateway):
    gc.collect()
    return all(it.rfile.closed for it in gateway.sessions)


@pytest.fixture(params=["one address", "a list"])
def nodes(request, gateway):
    return "{host}:{port}".format(**gateway.address) if request.param == "a list" else None


def test_client_that_is_dropped_with_its_loop_leaves_no_connection(gateway, nodes):
    async def task():
        client = seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address), nodes=nodes)
        await client.next("a")
        await anext(client.feed(lambda *_: []).follow("a"))

    for _ in range(3):
        asyncio.run(task())
    until(lambda: has_closed_all(gateway))


async def test_client_that_is_dropped_in_a_running_loop_leaves_no_connection(gateway, nodes):
    await seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address), nodes=nodes).next("a")
    await eventually(lambda: has_closed_all(gateway))


def test_dropped_blocking_client_and_feed_leave_no_connection_or_thread(gateway, nodes):
    before, pages = set(threading.enumerate()), []
    feed = seqsvr.Client(redis.Redis(**gateway.address), nodes=nodes).feed(lambda *_: [])
    feed.sync("a")
    with feed.follow("a", None, pages.append):
        until(lambda: pages)
    del feed
    until(lambda: has_closed_all(gateway) and set(threading.enumerate()) <= before)


def test_handshake_outlives_its_call_and_serves_the_next(gateway, connect):
    client, released = connect(), threading.Event()
    client.next("a")  # The calls of later loops run in the shared one.
    gateway.hang_up()
    gateway.script["INFO"] = [lambda: released.wait(LIMIT_S) and gateway.info.encode()]
    with pytest.raises(redis.RedisError):
        client.next("a", timeout_s=1)
    gateway.script["INFO"] += [SILENCE] * 100
    released.set()

    def succeeds():
        with contextlib.suppress(redis.TimeoutError):
            return client.next("a", timeout_s=1)

    until(succeeds)


async def test_crowd_of_long_polls_connects_at_the_pace_of_one(gateway):
    client = seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address))
    gateway.verify_request = refuse = Mock(return_value=False)
    started_at = time.monotonic()
    polls = asyncio.gather(*(client.stable("a", 0, wait_s=60) for _ in range(300)))
    await eventually(lambda: refuse.call_count >= CONNECTING_POLLS_MAX + 5)
    paced_count = 1 + (time.monotonic() - started_at) / CONNECT_PAUSE_S
    assert refuse.call_count <= CONNECTING_POLLS_MAX + paced_count
    refuse.return_value = True
    assert await polls == [0] * 300
    assert max(int(words[1]) for words in gateway.got["SEQ.STABLE"]) < 59_900


def test_explicit_limit_of_100_connections_applies(gateway):
    pool = redis.BlockingConnectionPool(**gateway.address, max_connections=100, socket_timeout=1000)
    client, together = seqsvr.Client(redis.Redis(connection_pool=pool)), threading.Barrier(100)
    gateway.script["SEQ.NEXT"] = [lambda: together.wait(LIMIT_S)] * 100
    with ThreadPoolExecutor(100) as threads:
        calls = start_one_by_one(threads, client, gateway, 100)
        assert sorted(it.result() for it in calls) == list(range(100))


class TimeLimit(Exception):
    pass


def interrupt(work, position):
    """Raises TimeLimit at the nth point where a signal handler can run. Returns whether it did."""
    points, has_struck = itertools.count(), False

    def strike(frame, event, function):
        nonlocal has_struck
        if event == "c_return" and function.__name__ == "__enter__":
            return  # Python runs no signal handler between `with` and its block.
        code = frame.f_code
        # Nothing can guard the first instruction of __exit__, and finalizers drop every exception.
        is_exit = code.co_name == "__exit__" and code.co_filename.endswith("_client.py")
        is_exempt = (
            is_exit or code.co_name in ("__del__", "remove") or code.co_flags & inspect.CO_GENERATOR
        )
        if event in ("call", "c_return") and not is_exempt and next(points) == position:
            has_struck = True
            raise TimeLimit

    with contextlib.suppress(TimeLimit):
        sys.setprofile(strike)
        work()
        sys.setprofile(None)
    return has_struck


@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
@pytest.mark.parametrize("operation", ["next", "transaction"])
def test_client_survives_the_exception_of_a_signal_handler_at_any_point(gateway, operation):
    def transaction():
        with client.transaction(contextlib.nullcontext()):
            client.write("a", str)

    nodes = "{host}:{port}".format(**gateway.address)
    with seqsvr.Client(redis.Redis(**gateway.address, max_connections=1), nodes=nodes) as client:
        work, position = (lambda: client.next("a")) if operation == "next" else transaction, 0
        work()
        while interrupt(work, position):
            # A reentrant lock that stayed locked would block only other threads.
            other = threading.Thread(target=client.next, args=["a"], daemon=True)
            other.start()
            other.join(LIMIT_S)
            assert not other.is_alive()
            assert client.write("a", str) in gateway.ended()
            position += 1
    assert position > 50


def test_real_signal_never_comes_between_with_and_its_block():
    def strike(*_):
        raise TimeLimit

    lock, previous = threading.Lock(), signal.signal(signal.SIGALRM, strike)
    try:
        for _ in range(1_000):
            with contextlib.suppress(TimeLimit):
                signal.setitimer(signal.ITIMER_REAL, 0.0001)
                while True:
                    with lock:
                        pass
            assert not lock.locked()
    finally:
        signal.signal(signal.SIGALRM, previous)
