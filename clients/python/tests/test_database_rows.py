"""What a feed does with the futures and numbers of other databases' drivers."""

import threading
from decimal import Decimal

import pytest
import redis.asyncio
from test_save_results import ResponseFuture

import seqsvr.asyncio

ROWS = [{"seq": 10}]


class Int64(int):
    """Imitates the type of bson, with a text that is not its digits."""

    def __repr__(self):
        return f"Int64({int(self)})"


@pytest.fixture(autouse=True)
def _stable_at_ten(gateway):
    gateway.script["SEQ.STABLE"] = [[["a", 10, 10, 7, []]]] * 10


def test_read_may_return_a_future_of_cassandra(client):
    assert client.feed(lambda _, after, __: ResponseFuture(rows=ROWS)).sync("a").rows == ROWS


async def test_the_pages_of_cassandra_are_fetched_outside_the_loop(gateway):
    def pages():
        assert threading.current_thread() is not threading.main_thread()
        yield from ROWS

    async with seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address)) as client:
        page = await client.feed(lambda *_: ResponseFuture(rows=pages())).sync("a")
    assert page.rows == ROWS


@pytest.mark.parametrize("seq", [Int64(10), Decimal(10), Decimal("1E+1"), Decimal("10.0")])
def test_a_row_may_have_a_drivers_own_number(client, seq):
    assert client.feed(lambda *_: [{"seq": seq}]).sync("a").cursor == "10"


@pytest.mark.parametrize(
    "seq", [{"N": "10"}, 10.0, *map(Decimal, ["1.5", "-1", "NaN", "sNaN", "Inf", "1E+999999"])]
)
def test_the_error_for_another_number_names_its_type_and_the_option(client, seq):
    with pytest.raises(ValueError, match=f"of type {type(seq).__name__}.*option seq"):
        client.feed(lambda *_: [{"seq": seq}]).sync("a")
