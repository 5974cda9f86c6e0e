import enum
from queue import Queue

import pytest
import redis
from django.db.models import IntegerChoices, TextChoices
from django.utils.safestring import SafeString
from support import LIMIT_S, until

import seqsvr

UUID = "0a1b2c3d-0000-4000-8000-00000000000f"


class Masked(str):
    def __str__(self):
        return "***"


KEYS = [
    "é",
    Masked("é"),
    SafeString("é"),
    enum.Enum("Key", {"A": "é"}, type=str).A,
    TextChoices("Key", {"A": "é"}).A,
    enum.StrEnum("Key", {"A": "é"}).A,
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
        assert client.write(counter, str, repeatable=True) == 4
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


@pytest.mark.parametrize("key", [UUID.upper(), f"inbox/{UUID[:-1]}F/x", UUID + UUID[8:].upper()])
def test_writes_and_feeds_reject_a_uuid_with_capitals(gateway, client, key):
    feed = client.feed(lambda *_: [])
    for call in client.reserve, lambda it: client.write_many(["a", it], str), feed.sync:
        with pytest.raises(ValueError, match="pass it in lower case") as caught:
            call(key)
    assert (caught.value.code, caught.value.argument) == ("INVALID_ARGUMENT", "id")
    assert gateway.got == {}


@pytest.mark.parametrize(("key", "is_allowed"), [(f"Inbox/{UUID}", False), (UUID.upper(), True)])
def test_capitals_are_accepted_outside_a_uuid_or_with_the_option(gateway, key, is_allowed):
    with seqsvr.Client(redis.Redis(**gateway.address), allow_capital_uuids=is_allowed) as client:
        assert client.write(key, str, timeout_s=LIMIT_S) == 1
        assert client.feed(lambda *_: []).sync(key).cursor == "0"


def test_every_call_rejects_a_lone_surrogate(gateway, client):
    calls = {"next": [], "next_range": [1], "advance": [1], "stable": [0], "write": [str]}
    for name, args in calls.items():
        with pytest.raises(seqsvr.SeqError, match="lone surrogate") as caught:
            getattr(client, name)("a\ud800", *args)
        assert caught.value.code == "INVALID_ARGUMENT"
    assert gateway.got == {}
