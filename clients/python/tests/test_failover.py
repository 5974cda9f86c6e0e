import asyncio
import os
import pickle
import socket
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import redis.asyncio
import valkey.asyncio
from support import SILENCE, eventually, fail, until

import seqsvr.asyncio
from seqsvr._transport.guard import Guard
from seqsvr._transport.nodes import Nodes, parse_addresses, rank_of

NAMELESS = "server_name:seqsvr\r\nseqsvr_ready:1\r\n"
STANDBY = NAMELESS + "seqsvr_cluster:ours\r\nseqsvr_founding:1\r\nseqsvr_primary:0\r\n"
PRIMARY = STANDBY.replace("primary:0", "primary:1")
UNREADY = STANDBY.replace("ready:1", "ready:0")
DRAINING = UNREADY + "seqsvr_draining:1\r\n"
FOREIGN = PRIMARY.replace("ours", "theirs")
DOWN = ""
# Only a health check can end a call to a frozen node before the test fails.
PATIENT = {"host": "127.0.0.1", "port": 0, "socket_timeout": 1000, "password": "token"}


@pytest.fixture
def pair(start_gateway, monkeypatch):
    """Returns a primary that counts from 1, and a standby that counts from 1,000,001."""
    monkeypatch.setattr("seqsvr._subscriptions.SILENCE_MAX_S", 1000)
    monkeypatch.setattr("seqsvr._transport.failover.STAY_S", 1000)
    first, second = start_gateway(), start_gateway()
    first.info, second.info = PRIMARY, STANDBY
    second.last, second.state = 1_000_000, "2 2"
    return first, second


@pytest.fixture
def addresses(pair):
    return [f"127.0.0.1:{node.address['port']}" for node in pair]


@pytest.fixture
def client(addresses):
    with seqsvr.Client(redis.Redis(**PATIENT), nodes=addresses) as client:
        yield client


def report(nodes, *infos):
    for node, info in zip(nodes.listed, infos, strict=True):
        node.note_health(rank_of(info))
        if info != DOWN:
            nodes.guard.note(str(node), info)
    nodes.choose()
    return nodes.listed.index(nodes.current)


def three_nodes():
    guard = Guard(None)
    guard.listed_count = 3
    return Nodes(parse_addresses("a:1,b:1,c:1"), guard)


def library_threads():
    return {thread for thread in threading.enumerate() if thread.name.startswith("seqsvr")}


def test_parse_addresses_accepts_commas_spaces_duplicates_and_ipv6():
    assert parse_addresses([" a:1, [::1]:2,", "a:1"]) == [("a", 1), ("::1", 2)]


@pytest.mark.parametrize(
    "nodes",
    ["", [], 7, [("a", 1)], "a", "a..b:1", "a:0", "a:65536", "::1:7", "redis://:secret@a:1"],
)
def test_client_rejects_invalid_nodes_without_showing_a_token(nodes):
    with pytest.raises(ValueError, match="must") as caught:
        seqsvr.Client(redis.Redis(**PATIENT), nodes=nodes)
    assert "secret" not in str(caught.value)


@pytest.mark.parametrize(
    "infos",
    [
        (STANDBY, PRIMARY, STANDBY),
        (NAMELESS, STANDBY, UNREADY),
        (UNREADY, STANDBY, DOWN),
        (FOREIGN, STANDBY, UNREADY),
    ],
)
def test_choose_takes_the_best_node(infos):
    assert {report(three_nodes(), *infos) for _ in range(50)} == {1}


def test_choose_spreads_clients_over_several_primaries_and_keeps_them_there():
    clients = [three_nodes() for _ in range(100)]
    first, second = ([report(it, *[PRIMARY] * 3) for it in clients] for _ in range(2))
    assert first == second and set(first) == {0, 1, 2}


def test_choose_avoids_a_node_of_another_cluster():
    nodes = three_nodes()
    report(nodes, PRIMARY, STANDBY, FOREIGN)
    assert report(nodes, DOWN, DOWN, FOREIGN) != 2
    assert not nodes.current.is_abandoned


def test_choose_abandons_an_unready_node_only_at_its_second_check():
    nodes = three_nodes()
    for info, is_abandoned in (STANDBY, False), (UNREADY, False), (UNREADY, True), (STANDBY, False):
        report(nodes, info, PRIMARY, STANDBY)
        assert nodes.listed[0].is_abandoned == is_abandoned


def test_calls_and_followers_follow_a_planned_move(pair, client, monkeypatch):
    monkeypatch.setattr("seqsvr._transport.failover.STAY_S", 0.01)
    seen = []
    with seqsvr.Follower(client) as follower:
        follower.add("a", 0, lambda new: seen.append(new.up_to))
        until(lambda: seen == [1])
        pair[0].info, pair[1].info = STANDBY, PRIMARY
        until(lambda: seen == [1, 2])
    assert client.next("a") == 1_000_001
    assert pair[1].got["AUTH"][0] == ["token"]


def replace_and_hang_up(pair, info):
    """Checks that a follower keeps pinging a replaced node, and then closes its connection."""
    old, new = pair
    old.info, new.info = info, PRIMARY
    ping_count = len(old.got["PING"])
    until(lambda: len(old.got["PING"]) >= ping_count + 3 or new.got["SUBSCRIBE"])
    assert not new.got["SUBSCRIBE"]
    old.hang_up()


def test_follower_stays_with_a_standby_until_it_hangs_up(pair, client, caplog):
    with seqsvr.Follower(client) as follower:
        reader = follower.add("a", 0, len)
        until(lambda: reader.cursor == 1)
        replace_and_hang_up(pair, STANDBY)
        until(lambda: reader.cursor == 2)
    assert "the follower" not in caplog.text


async def test_asyncio_reader_stays_with_a_draining_node_until_it_hangs_up(pair, addresses, caplog):
    async with seqsvr.asyncio.Client(redis.asyncio.Redis(**PATIENT), nodes=addresses) as client:
        reader = client.follow("a", 0)
        assert (await anext(reader)).up_to == 1
        await asyncio.to_thread(replace_and_hang_up, pair, DRAINING)
        assert (await anext(reader)).up_to == 2
    assert "the follower" not in caplog.text


def test_follower_leaves_a_standby_that_has_delivered_nothing(pair, client):
    pair[0].script["SUBSCRIBE"] = [SILENCE]
    with seqsvr.Follower(client) as follower:
        reader = follower.add("a", 0, len)
        until(lambda: pair[0].got["SUBSCRIBE"])
        pair[0].info, pair[1].info = STANDBY, PRIMARY
        until(lambda: reader.cursor == 2)


@pytest.mark.parametrize("info", [STANDBY, UNREADY, DOWN, FOREIGN])
def test_node_loses_its_followers_at_its_first_bad_check(info):
    nodes = three_nodes()
    report(nodes, PRIMARY, STANDBY, STANDBY)
    report(nodes, info, PRIMARY, STANDBY)
    assert nodes.listed[0].keeps_followers == (info == STANDBY)


@pytest.mark.parametrize("check", [DRAINING.encode(), fail(ConnectionError())])
def test_next_awaits_the_reply_of_a_node_that_stops_gracefully(pair, client, check):
    def reply_after_four_checks():
        pair[0].script["INFO"] = [check] * 4
        until(lambda: not pair[0].script["INFO"])
        return 7

    pair[0].script["SEQ.NEXT"] = [reply_after_four_checks]
    assert client.next("a") == 7


def test_next_leaves_a_node_whose_port_stays_closed(pair, client, monkeypatch):
    monkeypatch.setattr("seqsvr._transport.monitor.CHECK_EVERY_S", 0.01)

    def close_port():
        pair[0].script["INFO"] = [fail(ConnectionError())] * 10_000
        return SILENCE

    pair[0].script["SEQ.NEXT"] = [close_port]
    assert client.next("a") == 1_000_001


def test_write_resends_the_same_reserve_when_its_node_freezes(pair, client):
    assert client.next("a") == 1
    pair[0].is_frozen = True
    assert client.write("a", lambda _: None) == 1_000_001
    assert pair[0].got["SEQ.RESERVE"] == pair[1].got["SEQ.RESERVE"]


def test_crowd_of_long_polls_wakes_less_often_and_still_leaves_a_frozen_node(
    pair, client, monkeypatch
):
    waits_s = {}

    def note_wait(sock, wait_s):
        waits_s[threading.current_thread()] = wait_s
        super(socket.socket, sock).settimeout(wait_s)

    monkeypatch.setattr(socket.socket, "settimeout", note_wait)
    pair[0].script["SEQ.STABLE"] = [SILENCE] * 200
    pair[1].script["SEQ.STABLE"] = [[["counter", 7]]] * 200
    with ThreadPoolExecutor(200) as threads:
        polls = [threads.submit(client.stable, at, 0, wait_s=60) for at in range(200)]
        try:
            until(lambda: list(waits_s.values()).count(0.5) == 200)
            assert client.next("a") == 1
            assert waits_s[threading.current_thread()] == 0.25
        finally:
            pair[0].is_frozen = True
    assert [poll.result() for poll in polls] == [7] * 200
    waits_s.clear()
    client.stable(0, 0)
    assert waits_s[threading.current_thread()] == 0.25


def test_next_leaves_a_node_that_is_cut_off_during_the_handshake(pair, client):
    def cut_off():
        pair[0].info = UNREADY
        return SILENCE

    pair[0].script["AUTH"] = ["OK", cut_off]
    assert client.next("a") == 1_000_001


def test_next_reports_a_wrong_token_while_another_node_is_frozen(pair, client):
    pair[0].is_frozen = True
    pair[1].script["AUTH"] = [Exception("WRONGPASS UNAUTHENTICATED: no")] * 100
    with pytest.raises(seqsvr.SeqError, match="UNAUTHENTICATED"):
        client.next("a")


def test_next_times_out_while_all_nodes_are_frozen(pair, client):
    pair[0].is_frozen = pair[1].is_frozen = True
    with pytest.raises(redis.TimeoutError):
        client.next("a", timeout_s=0.1)


@pytest.mark.parametrize("end", ["close", "idle"])
def test_health_checks_end_and_restart_with_the_next_call(pair, client, monkeypatch, end):
    before = library_threads()
    assert client.next("a") == 1
    with monkeypatch.context() as patch:
        if end == "close":
            client.close()
        else:
            patch.setattr("seqsvr._transport.monitor.IDLE_MAX_S", 0)
        until(lambda: library_threads() <= before)
    pair[0].is_frozen = True
    assert client.next("a") == 1_000_001
    assert len(pair[0].got["SEQ.NEXT"]) == 1


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
def test_forked_child_runs_its_own_health_checks(pair, client):
    assert client.next("a") == 1
    pair[0].is_frozen = True
    if (pid := os.fork()) == 0:
        try:
            os._exit(client.next("a") - 1_000_001)
        finally:
            os._exit(1)
    assert os.waitpid(pid, 0)[1] == 0


async def test_asyncio_client_leaves_a_frozen_node_and_leaks_no_task(pair, addresses):
    before = asyncio.all_tasks()
    async with seqsvr.asyncio.Client(redis.asyncio.Redis(**PATIENT), nodes=addresses) as client:
        reader = client.follow("a", 0)
        assert (await client.next("a"), (await anext(reader)).up_to) == (1, 1)
        pair[0].is_frozen = True
        assert (await client.next("a"), (await anext(reader)).up_to) == (1_000_001, 2)
    left = asyncio.all_tasks() - before
    await eventually(lambda: all(task.done() for task in left))


def test_asyncio_client_keeps_checking_the_nodes_between_loops(pair, addresses):
    client = seqsvr.asyncio.Client(redis.asyncio.Redis(**PATIENT), nodes=addresses)
    assert asyncio.run(client.next("a")) == 1
    pair[0].info, pair[1].info = STANDBY, PRIMARY
    counts = {node: len(node.got["INFO"]) for node in pair}
    until(lambda: all(len(node.got["INFO"]) >= counts[node] + 2 for node in pair))
    assert asyncio.run(client.next("a")) == 1_000_001
    asyncio.run(client.aclose())


def test_silent_node_delays_only_the_first_call(pair, addresses, monkeypatch):
    pair[1].is_frozen = True
    client = seqsvr.asyncio.Client(redis.asyncio.Redis(**PATIENT), nodes=addresses)
    assert asyncio.run(client.next("a")) == 1
    for limit in "CHECK_EVERY_S", "CHECK_LIMIT_MAX_S":
        monkeypatch.setattr(f"seqsvr._transport.monitor.{limit}", 1000)
    for seq in 2, 3:
        assert asyncio.run(client.next("a")) == seq
        asyncio.run(client.aclose())


async def test_valkey_clients_fail_over_and_keep_their_error_classes(pair, addresses):
    with seqsvr.Client(valkey.Valkey(**PATIENT), nodes=addresses) as blocking:
        async with seqsvr.asyncio.Client(
            valkey.asyncio.Valkey(**PATIENT), nodes=addresses
        ) as other:
            reader = other.follow("a", 0)
            assert (blocking.next("a"), await other.next("a"), await anext(reader)) == (
                1,
                2,
                (0, 1, 1),
            )
            pair[0].is_frozen = True
            pair[0].hang_up()
            assert (blocking.next("a"), await other.next("a")) == (1_000_001, 1_000_002)
            assert await anext(reader) == (1, 2, 2)
        pair[1].script["SEQ.NEXT"] = [Exception("REFUSED OUT_OF_RANGE: x")]
        with pytest.raises(valkey.ResponseError) as caught:
            blocking.next("a")
    assert pickle.loads(pickle.dumps(caught.value)).code == "OUT_OF_RANGE"


def test_health_checks_bypass_the_tracing_of_commands(pair, addresses):
    traced = []

    class Traced(redis.Redis):
        def execute_command(self, *words):
            traced.append(words[0])
            return super().execute_command(*words)

    with seqsvr.Client(Traced(**PATIENT), nodes=addresses) as client:
        client.next("a")
    assert traced == ["SEQ.BATCH"] and pair[1].got["INFO"]
