"""Sends commands and subscriptions to the best of several nodes."""

import functools
import random
import threading
import time
import weakref
from collections.abc import Callable, Iterable

import redis

from .._errors import or_valkey
from .guard import Guard
from .io import Io, Link, Moved, PerProcess, Reply, Route, Target, Words, Work, text_of
from .monitor import Monitor
from .nodes import Node, Nodes, parse_addresses

STAY_S = 10
"""A follower stays for one to two times this long with a working node that is no longer chosen.

Followers that moved together would wait for each other. A stopping node closes their connections
earlier, one by one.
"""


class Failover[NodeIo: Io]:
    """Implements `Transport`. Each process runs its own health checks."""

    def __init__(
        self,
        nodes: str | Iterable[str],
        guard: Guard,
        io_of: Callable[[Target], NodeIo],
    ) -> None:
        addresses = parse_addresses(nodes)
        guard.listed_count = len(addresses)
        self._io_of = io_of
        self._state = PerProcess(lambda: _State(Nodes(addresses, guard), io_of))
        self._monitors: weakref.WeakSet[Monitor] = weakref.WeakSet()
        weakref.finalize(self, _abandon_all, self._monitors).atexit = False

    async def route(self, limit_s: float) -> Route:
        state = self._state.get()
        await self._started_monitor(state, limit_s)
        return state.routes[state.nodes.usable()]

    async def open_link(self, limit_s: float) -> Link:
        state = self._state.get()
        monitor = await self._started_monitor(state, limit_s)
        node = state.nodes.usable()
        link = await state.routes[node].noting_errors(state.ios[node].open_link(limit_s))
        return _NodeLink(link, state, node, monitor)

    async def stop(self) -> Iterable[NodeIo]:
        """Ends the health checks, and returns the `Io` of each node for the caller to close."""
        state = self._state.get()
        if monitor := state.monitor:
            await monitor.close()
        return state.ios.values()

    async def _started_monitor(self, state: _State[NodeIo], limit_s: float) -> Monitor:
        with state.lock:
            monitor = self._running_monitor(state)
        if not monitor.started.is_set:
            await state.ios[state.nodes.current].wait(monitor.started, limit_s)
        if not monitor.started.is_set:
            raise redis.TimeoutError(f"no node was found within {limit_s:.3g} s")
        return monitor

    def _running_monitor(self, state: _State[NodeIo]) -> Monitor:
        if state.monitor is None or state.monitor.is_stopped:
            state.monitor = Monitor(state.nodes, state.lock, self._io_of)
            self._monitors.add(state.monitor)
        state.monitor.used_at = time.monotonic()
        return state.monitor


class _State[NodeIo: Io]:
    def __init__(self, nodes: Nodes, io_of: Callable[[Target], NodeIo]) -> None:
        self.lock = threading.RLock()
        self.nodes = nodes
        self.ios = {node: io_of(node) for node in self.nodes.listed}
        self.routes = {
            node: Route(io, functools.partial(_note_unavailable, nodes, self.lock, node))
            for node, io in self.ios.items()
        }
        self.monitor: Monitor | None = None


def _note_unavailable(nodes: Nodes, lock: threading.RLock, node: Node) -> None:
    with lock:
        nodes.note_unavailable(node)


def _abandon_all(monitors: Iterable[Monitor]) -> None:
    for monitor in monitors:
        monitor.abandon()


class _NodeLink[NodeIo: Io]:
    """A link that ends once the client has chosen another node, and any stay is over."""

    def __init__(self, link: Link, state: _State[NodeIo], node: Node, monitor: Monitor) -> None:
        self.address = link.address
        self._link = link
        self._state = state
        self._node = node
        self._monitor = monitor
        self._has_delivered = False
        self._stay_end: float | None = None

    async def send(self, words: Words) -> None:
        # A follower sends a PING every second, which keeps the health checks running.
        self._monitor.used_at = time.monotonic()
        if self._monitor.is_stopped and words[0] == "PING":
            raise Moved
        await self._moving_on_error(self._link.send(words))

    async def receive(self, limit_s: float) -> Reply:
        if not self._node.is_replaced:
            self._stay_end = None
        elif not self._stays():
            raise Moved
        work = self._moving_on_error(self._link.receive(limit_s))
        reply = await self._state.routes[self._node].noting_errors(work)
        if isinstance(reply, list) and text_of(reply[0]) == "message":
            self._has_delivered = True
        return reply

    def interrupt(self) -> None:
        self._link.interrupt()

    async def close(self) -> None:
        await self._link.close()

    def _stays(self) -> bool:
        now = time.monotonic()
        if self._stay_end is None:
            self._stay_end = now + random.SystemRandom().uniform(STAY_S, 2 * STAY_S)
        return self._has_delivered and self._node.keeps_followers and now < self._stay_end

    async def _moving_on_error[T](self, work: Work[T]) -> T:
        try:
            return await work
        except or_valkey(redis.RedisError) as error:
            if self._node.is_replaced:
                raise Moved from error
            raise
