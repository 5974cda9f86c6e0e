import asyncio
import contextlib
import itertools
import multiprocessing
import uuid
from queue import Queue
from unittest.mock import Mock

import pytest
import redis.asyncio
from support import LIMIT_S, until

import seqsvr.asyncio
from seqsvr._transport.guard import Guard

A, B, C, FIRST, SECOND, ZEROS = (digit * 32 for digit in "abc120")
REDIS = "redis_version:7.0.0\r\n"
NO_ID = "server_name:seqsvr\r\n"
LEARNING = NO_ID + "seqsvr_ready:0\r\n"


def without_founding(cluster):
    return f"{NO_ID}seqsvr_ready:1\r\nseqsvr_cluster:{cluster}\r\n"


def node(cluster, founding=FIRST, former="", linked=""):
    return (
        f"{without_founding(cluster)}seqsvr_founding:{founding}\r\n"
        f"seqsvr_former_clusters:{former}\r\nseqsvr_linked_sets:{linked}\r\n"
    )


def usable(guard, infos):
    """Reports one round of health checks, in which None is down, and returns the accepted INFOs."""
    guard.listed_count = len(infos)
    reports = {str(index): info for index, info in enumerate(infos) if info}
    for address, info in reports.items():
        guard.note(address, info)
    guard.count_votes()
    refused = reports if guard.conflict else guard.refusals()
    return {info for address, info in reports.items() if address not in refused}


def address_of(gateway):
    return "{host}:{port}".format(**gateway.address)


def replace(gateway, info):
    gateway.info = info
    gateway.hang_up()


@pytest.fixture
def short_refusals(monkeypatch):
    monkeypatch.setattr("seqsvr._transport.guard.REFUSAL_MAX_S", 0.1)


@pytest.fixture(params=["blocking", "asyncio"])
def connect(request, gateway):
    """Returns a function that makes a client, and returns its `next` and a reader's first range."""

    def blocking(**options):
        client = stack.enter_context(seqsvr.Client(redis.Redis(**gateway.address), **options))
        follower = stack.enter_context(seqsvr.Follower(client))

        def read():
            follower.add("a", gateway.last, (news := Queue()).put, on_error=news.put)
            if isinstance(new := news.get(timeout=LIMIT_S), Exception):
                raise new
            return new

        return lambda: client.next("a"), read

    def with_asyncio(**options):
        client = seqsvr.asyncio.Client(redis.asyncio.Redis(**gateway.address), **options)
        stack.callback(lambda: asyncio.run(client.aclose()))

        async def read():
            return await asyncio.wait_for(anext(client.follow("a", gateway.last)), LIMIT_S)

        return lambda: asyncio.run(client.next("a")), lambda: asyncio.run(read())

    gateway.info, gateway.state = node(A), "9 9"
    with contextlib.ExitStack() as stack:
        yield blocking if request.param == "blocking" else with_asyncio


@pytest.mark.parametrize(
    ("earlier", "info", "is_accepted"),
    [
        ([node(A)], node(B), False),
        ([node(A)], node(B, former=f"{C},{A}"), True),
        ([node(A)], node(B, ZEROS, A), True),
        ([node(A)], node(B, SECOND, A), False),
        ([node(A)], node(A, ZEROS), False),
        ([], NO_ID, False),
        ([node(A)], without_founding(A), False),
        ([node(A), node(B, former=A)], node(A), False),
        ([node(A), node(B, former=A)], node(C, former=A), False),
        ([node(A, linked=f"{B}//")], node(B, SECOND), True),
        ([node(A)], node(B, SECOND, linked=f"{C}//;{A}/{FIRST}/"), True),
        ([node(A)], node(B, linked=f"{A}/{SECOND}/"), False),
        ([node(A, linked=f"{B}//")], node(A, SECOND, linked=f"{B}//"), False),
        ([node(B, former=A), node(C, linked=f"{A}//")], node(A), False),
    ],
)
def test_pin_accepts_only_its_successors_and_linked_sets(earlier, info, is_accepted):
    guard = Guard(None)
    assert all(usable(guard, [it]) for it in earlier)
    assert bool(usable(guard, [info])) == is_accepted


@pytest.mark.parametrize(
    ("cluster", "pinned", "accepted", "others"),
    [
        (None, None, [node(A)], [None, REDIS]),
        (None, None, [], [node(A), node(B), NO_ID]),
        (None, None, [node(A)] * 2, [node(B)]),
        (None, None, [], [node(A), node(A), node(B), None]),
        (None, None, [node(B, former=A)], [node(A)] * 2),
        (None, None, [], [node(A), node(B, former=A), node(C, former=A)]),
        (None, None, [node(A), node(B), node(C, linked=f"{A}//;{B}//")], []),
        (None, node(A), [node(A)], [node(B)]),
        (None, node(A), [], [node(A), node(B), node(B)]),
        (None, node(A), [], [None, None, node(B)]),
        (None, node(A), [], [node(B), node(B), node(A)]),
        (A, None, [node(A)], [node(B), node(B), NO_ID]),
        (A, None, [node(B, former=A)], []),
        (A, None, [node(B, linked=f"{A}//")], []),
        (A, None, [], [node(A), node(A, SECOND)]),
    ],
)
def test_vote_has_one_result_in_any_order(cluster, pinned, accepted, others):
    for infos in itertools.permutations(accepted + others):
        guard = Guard(cluster)
        usable(guard, [pinned] * len(infos))
        assert usable(guard, infos) == set(accepted)


@pytest.mark.parametrize("cluster", ["prod", A[1:], "-", 0, A.encode()])
def test_client_rejects_an_invalid_cluster(connect, cluster):
    with pytest.raises(ValueError, match="32 hexadecimal digits"):
        connect(cluster=cluster)


def test_cluster_option_refuses_another_cluster(connect, short_refusals):
    assert [connect(cluster=it)[0]() for it in ("", str(uuid.UUID(A)).upper())] == [1, 2]
    with pytest.raises(seqsvr.SeqError, match=f"cluster {A}, but this client expects {B}"):
        connect(cluster=B)[0]()


@pytest.mark.parametrize("has_list", [False, True])
@pytest.mark.parametrize(
    ("info", "phrase"),
    [
        (node(B), f"belongs to cluster {B}, but this client expects {A}"),
        (node(A, SECOND), "was bootstrapped again"),
        (REDIS, "is not a seqsvr node"),
    ],
)
def test_calls_and_readers_fail_until_the_cluster_is_back(
    gateway, connect, monkeypatch, caplog, has_list, info, phrase
):
    take, read = connect(nodes=address_of(gateway) if has_list else None)
    assert take() == 1
    replace(gateway, info)
    monkeypatch.setattr("seqsvr._transport.guard.REFUSAL_MAX_S", 0.1)
    for call in take, read:
        with pytest.raises(redis.ConnectionError, match=f"{address_of(gateway)} {phrase}") as it:
            call()
        assert it.value.code == "UNAVAILABLE"
    assert (gateway.last, gateway.got["SUBSCRIBE"], caplog.text.count(phrase)) == (1, [], 1)
    monkeypatch.setattr("seqsvr._transport.guard.REFUSAL_MAX_S", LIMIT_S)
    replace(gateway, node(A))
    assert take() > 1 and read().up_to == 9


@pytest.mark.parametrize("has_list", [False, True])
@pytest.mark.parametrize("denied", [["INFO"], ["CLIENT", "INFO"]])
def test_redis_with_a_password_is_foreign(gateway, connect, short_refusals, has_list, denied):
    for command in denied:
        gateway.script[command] = [Exception("NOAUTH Authentication required.")] * 1000
    for call in connect(nodes=address_of(gateway) if has_list else None):
        with pytest.raises(seqsvr.SeqError, match="is not a seqsvr node"):
            call()


@pytest.mark.parametrize("has_list", [False, True])
def test_double_without_info_is_refused(gateway, connect, short_refusals, has_list):
    nodes = address_of(gateway) if has_list else None
    gateway.script["INFO"] = [Exception("section (seqsvr) is not supported")] * 1000
    with pytest.raises(seqsvr.SeqError, match="is not a seqsvr node"):
        connect(nodes=nodes)[0]()


def test_redis_without_info_is_foreign(gateway, connect, short_refusals):
    unknown = Exception("ERR unknown command 'INFO', with args beginning with: 'seqsvr'")
    gateway.script["INFO"] = [unknown] * 1000
    with pytest.raises(seqsvr.SeqError, match="is not a seqsvr node"):
        connect()[0]()


def test_next_outlasts_a_learning_node_and_one_wrong_backend(gateway, connect):
    gateway.script["INFO"] = [LEARNING.encode(), node(B).encode()]
    assert connect(cluster=A)[0]() == 1
    assert len(gateway.got["INFO"]) == 3


def test_outvoted_client_leaves_its_own_node(start_gateway, short_refusals):
    own, *others = gateways = [start_gateway() for _ in range(3)]
    own.info, news = node(A), Queue()
    for it in others:
        it.info = LEARNING
    client = seqsvr.Client(redis.Redis(**own.address), nodes=map(address_of, gateways))
    with client, seqsvr.Follower(client) as follower:
        follower.add("a", 0, news.put, on_error=news.put)
        assert news.get(timeout=LIMIT_S) == (0, 1, 1)

        def answer_after_the_vote():
            for it in others:
                replace(it, node(B))
            until(news.qsize)
            return 1

        own.script["SEQ.NEXT"] = [answer_after_the_vote]
        with pytest.raises(seqsvr.SeqError, match="different clusters"):
            client.next("a")
        assert "different clusters" in str(news.get(timeout=LIMIT_S))


def test_call_waits_for_a_learning_node_and_names_the_refused_one(start_gateway, short_refusals):
    own, other = gateways = [start_gateway() for _ in range(2)]
    other.info = REDIS
    with seqsvr.Client(redis.Redis(**own.address), nodes=map(address_of, gateways)) as client:
        client.next("a")
        replace(own, LEARNING)
        with pytest.raises(redis.BusyLoadingError, match="is not a seqsvr node"):
            client.next("a", timeout_s=2)


def test_clients_of_one_pool_have_their_own_pins_and_check_once(gateway, client, short_refusals):
    gateway.info = node(A)
    client.next("a")
    replace(gateway, node(B))
    new = seqsvr.Client(client.redis)
    assert (new.next("a"), new.next("a"), len(gateway.got["INFO"])) == (2, 3, 2)
    with pytest.raises(seqsvr.SeqError, match="expects"):
        client.next("a")


def test_subclass_that_retries_reaches_no_unchecked_server(gateway, short_refusals):
    class Retrying(redis.Redis):
        def execute_command(self, *words):
            with contextlib.suppress(redis.ConnectionError):
                return super().execute_command(*words)
            return super().execute_command(*words)

    gateway.script["SEQ.NEXT"] = [lambda: replace(gateway, REDIS)]
    with pytest.raises(seqsvr.SeqError, match="is not a seqsvr node"):
        seqsvr.Client(Retrying(**gateway.address)).next("a")
    assert gateway.last == 0


def test_mock_works_unless_a_cluster_must_be_checked():
    connection = Mock(execute_command=Mock(side_effect=[7]))
    assert seqsvr.Client(connection).next("a") == 7
    with pytest.raises(TypeError, match="cluster"):
        seqsvr.Client(connection, cluster=A).next("a")


def test_double_without_a_socket_is_told_to_use_a_real_node():
    class FakeConnection(redis.Connection):  # fakeredis replaces the socket in this way.
        def _connect(self):
            return Mock(spec=["sendall", "shutdown", "close"])

    pool = redis.ConnectionPool(connection_class=FakeConnection)
    with pytest.raises(seqsvr.SeqError, match=r"seqsvr serve --port 0.*test double"):
        seqsvr.Client(redis.Redis(connection_pool=pool)).write("a", lambda _: None)


def test_url_in_place_of_a_connection_is_named():
    with pytest.raises(seqsvr.SeqError, match=r"must be a redis\.Redis, got <class 'str'>"):
        seqsvr.Client("redis://127.0.0.1:7078").next("a")


def test_write_in_time_succeeds_if_its_settle_is_refused(gateway, client, short_refusals):
    assert client.write("a", lambda _: replace(gateway, REDIS)) == 1
    assert gateway.got["SEQ.SETTLE"] == []


@pytest.mark.filterwarnings("ignore:.*fork.*:DeprecationWarning")
@pytest.mark.parametrize("has_list", [False, True])
def test_forked_child_keeps_the_pin(gateway, connect, short_refusals, has_list):
    take, _ = connect(nodes=address_of(gateway) if has_list else None)
    take()
    gateway.info = node(B)

    def in_child():
        with pytest.raises(seqsvr.SeqError, match=f"expects {A}"):
            take()

    child = multiprocessing.get_context("fork").Process(target=in_child, daemon=True)
    child.start()
    child.join(LIMIT_S)
    assert child.exitcode == 0
