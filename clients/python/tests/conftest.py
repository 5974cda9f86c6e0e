import asyncio
import contextlib
import inspect
import threading
import time

import pytest
import redis
from support import LASTS_S, LIMIT_S, Gateway

import seqsvr


def pytest_pyfunc_call(pyfuncitem):
    """Runs async tests without a plugin."""
    if not inspect.iscoroutinefunction(test := pyfuncitem.obj):
        return None
    arguments = {name: pyfuncitem.funcargs[name] for name in inspect.signature(test).parameters}
    asyncio.run(asyncio.wait_for(test(**arguments), 2 * LIMIT_S))
    return True


@pytest.fixture
def start_gateway():
    def start():
        server = stack.enter_context(Gateway())
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        stack.callback(server.hang_up)
        stack.callback(server.shutdown)
        return server

    with contextlib.ExitStack() as stack:
        yield start


@pytest.fixture
def gateway(start_gateway):
    return start_gateway()


@pytest.fixture
def client(gateway):
    with seqsvr.Client(redis.Redis(**gateway.address)) as client:
        yield client


@pytest.fixture
def expire(monkeypatch):
    """Returns a function that moves the writers' clock forward by the write timeout."""

    class Clock:
        ahead_s = 0
        time = time.time

        def monotonic(self):
            return time.monotonic() + self.ahead_s

        def expire(self, *_):
            self.ahead_s += LASTS_S

    clock = Clock()
    for module in "_ticket", "_writer", "_limiter":
        monkeypatch.setattr(f"seqsvr.{module}.time", clock)
    return clock.expire
