"""Covers what is particular to Python. The example services run the whole protocol."""

import asyncio
import datetime
import json
from decimal import Decimal

import pytest
import redis.asyncio

import seqsvr

ADA = seqsvr.Access("adé", "a", version="v1")
RESUME = "r1~e8b7be43~u9177a414"


@pytest.fixture
def async_client(gateway):
    gateway.script["SEQ.STABLE"] = [[["a", 1, 1, 7, []]]] * 10
    return seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address))


def read(id, after, limit):
    return [{"seq": 1}][after:]


async def call(endpoint, receive=None):
    """Returns the status and the JSON of the answer, or None without one."""
    sent = []

    async def send(message):
        sent.append(message)

    scope = {"type": "http", "method": "GET", "query_string": b"", "headers": []}
    await endpoint(scope, receive or asyncio.Event().wait, send)
    return (sent[0]["status"], json.loads(sent[1]["body"])) if sent else None


async def test_page_has_text_for_dates_and_decimals_and_the_suffix_of_all_libraries(async_client):
    row = [datetime.date(2026, 1, 2), Decimal("0.10")]
    async with async_client:
        answer = await call(async_client.feed(read).endpoint(lambda _: ADA, lambda *_: row))
    page = {"rows": [["2026-01-02", "0.10"]], "resume": RESUME, "more": False, "reset": True}
    assert answer == (200, page)


@pytest.mark.parametrize(
    ("access", "row", "status"),
    [
        (None, 1, 403),
        (False, 1, 403),
        (True, 1, 500),
        (seqsvr.Access("", "a"), 1, 500),
        (seqsvr.Access(object(), "a"), 1, 500),
        (ADA, None, 500),
        (ADA, object(), 500),
        (ADA, float("nan"), 500),
    ],
)
async def test_mistake_of_the_application_sends_no_row(async_client, access, row, status):
    async with async_client:
        answer = await call(async_client.feed(read).endpoint(lambda _: access, lambda *_: row))
    assert (answer[0], list(answer[1])) == (status, ["error"])


async def test_authorize_that_hangs_ends_at_the_timeout_or_when_its_device_has_gone(async_client):
    has_begun, ends = asyncio.Event(), asyncio.Queue()

    async def authorize(_):
        has_begun.set()
        try:
            await asyncio.Event().wait()
        finally:
            ends.put_nowait(None)

    async def leave():
        await has_begun.wait()
        return {"type": "http.disconnect"}

    async with async_client:
        assert await call(async_client.feed(read).endpoint(authorize, str), leave) is None
        await ends.get()
        hasty = async_client.feed(read, timeout_s=0.01).endpoint(authorize, str)
        assert (await call(hasty))[0] == 503
