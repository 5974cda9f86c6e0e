import enum
from queue import Queue

import pytest
import redis
from django.db.models import IntegerChoices, TextChoices
from django.utils.safestring import SafeString
from support import LIMIT_S, until

import seqsvr


class Masked(str):
    def __str__(self):
        return "***"


KEYS = [
    "é",
    Masked("é"),
    SafeString("é"),
    enum.Enum("Key", {"A": "é"}, type=str).A,
    TextChoices("Key", {"A": "é"}).A,
    *([enum.StrEnum("Key", {"A": "é"}).A] if hasattr(enum, "StrEnum") else []),
]
UIDS = [
    b"7",
    enum.IntEnum("Uid", {"A": 7}).A,
    enum.Enum("Uid", {"A": 7}, type=int).A,
    IntegerChoices("Uid", {"A": 7}).A,
]


@pytest.mark.parametrize(
    ("counter", "kind", "name"),
    [*[(it, "key", "é") for it in KEYS], *[(it, "uid", "7") for it in UIDS]],
)
def test_equal_counters_have_one_name_in_every_operation(gateway, counter, kind, name):
    connection = redis.Redis(**gateway.address, encoding="latin-1", decode_responses=True)
    gateway.script.update({"SEQ.ADVANCE": [9], "SEQ.SETTLE": [[name]]})
    with seqsvr.Client(connection) as client, seqsvr.Follower(client) as follower:
        client.next(counter)
        client.next_range(counter, 1)
        client.advance(counter, 9)
        client.stable(counter, 0)
        assert client.write(counter, str) == 4
        client.reserve(counter)
        reader = follower.add(counter, 0, (ranges := Queue()).put)
        follower.add("other", 0, len)
        ranges.get(timeout=LIMIT_S)
        follower.remove(reader)
        until(lambda: gateway.got["UNSUBSCRIBE"])
    assert gateway.got["UNSUBSCRIBE"] == [[f"early:{kind}:{name}"]]
    for command in "SEQ.NEXT", "SEQ.ADVANCE", "SEQ.STABLE", "SEQ.RESERVE":
        assert {words[words.index(kind) + 1] for words in gateway.got[command]} == {name}


@pytest.mark.parametrize(("method", "args"), [("write", [str]), ("reserve", []), ("stable", [41])])
def test_enum_key_is_advanced_once_above_its_former_counter(gateway, client, method, args):
    key = enum.Enum("Key", {"ORDERS": "orders"}, type=str).ORDERS
    gateway.script.update({"SEQ.CURRENT": [[41, "upperBound"]], "SEQ.ADVANCE": [41]})
    for it in key, key, SafeString("safe"):
        getattr(client, method)(it, *args, timeout_s=LIMIT_S)
    assert gateway.got["SEQ.CURRENT"] == [["key", "Key.ORDERS"], ["key", "orders"]]
    assert gateway.got["SEQ.ADVANCE"] == [["key", "orders", "41"]]


@pytest.mark.parametrize("counter", [True, None])
def test_next_takes_no_other_value_for_a_uid(client, counter):
    with pytest.raises(redis.DataError):
        client.next(counter)
