"""Sends commands and subscriptions to the best of several nodes."""

import asyncio
import contextlib
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Generic, TypeVar

import redis

from ._errors import with_code
from ._guard import Guard
from ._io import Io, Link, Moved, PerProcess, Reply, Target, Words
from ._monitor import Monitor
from ._nodes import Node, Nodes, parse_addresses

NodeIo = TypeVar("NodeIo", bound=Io)
Loop = asyncio.AbstractEventLoop | None


class Failover(Generic[NodeIo]):
    """Implements `Transport`. Each process, and each event loop, runs its own health checks."""

    def __init__(
        self,
        nodes: str | Iterable[str],
        guard: Guard,
        io_of: Callable[[Target], NodeIo],
        get_loop: Callable[[], Loop] = lambda: None,
    ) -> None:
        addresses = parse_addresses(nodes)
        guard.listed_count = len(addresses)
        self._io_of = io_of
        self._get_loop = get_loop
        self._state = PerProcess(lambda: _State(Nodes(addresses, guard), io_of))

    async def request(self, words: Words, *, limit_s: float, block_s: float) -> Reply:
        state, end = self._state.get(), time.monotonic() + limit_s
        await self._started_monitor(state, limit_s)
        node, left_s = state.nodes.usable(), max(0, end - time.monotonic())
        with state.noting_errors(node):
            return await state.ios[node].request(words, limit_s=left_s, block_s=block_s)

    async def open_link(self, limit_s: float) -> Link:
        state = self._state.get()
        monitor = await self._started_monitor(state, limit_s)
        node = state.nodes.usable()
        with state.noting_errors(node):
            return _NodeLink(await state.ios[node].open_link(limit_s), state, node, monitor)

    async def stop(self) -> Iterable[NodeIo]:
        """Ends the health checks, and returns the `Io` of each node for the caller to close."""
        state = self._state.get()
        if monitor := state.monitors.get(self._get_loop()):
            await monitor.close()
        return state.ios.values()

    async def _started_monitor(self, state: "_State[NodeIo]", limit_s: float) -> Monitor:
        loop = self._get_loop()
        with state.lock:
            monitor = state.monitors.get(loop)
            if monitor is None or monitor.is_stopped:
                for closed in [it for it in state.monitors if it and it.is_closed()]:
                    del state.monitors[closed]
                monitor = state.monitors[loop] = Monitor(state.nodes, state.lock, self._io_of)
            monitor.used_at = time.monotonic()
        if not monitor.started.done():
            await state.ios[state.nodes.current].wait(monitor.started, limit_s)
        if not monitor.started.done():
            raise redis.TimeoutError(f"no node was found within {limit_s:.3g} s")
        return monitor


class _State(Generic[NodeIo]):
    def __init__(self, nodes: Nodes, io_of: Callable[[Target], NodeIo]) -> None:
        self.lock = threading.RLock()
        self.nodes = nodes
        self.ios = {node: io_of(node) for node in self.nodes.listed}
        self.monitors: dict[Loop, Monitor] = {}

    @contextlib.contextmanager
    def noting_errors(self, node: Node) -> Iterator[None]:
        try:
            yield
        except redis.RedisError as error:
            if with_code(error).code == "UNAVAILABLE":
                with self.lock:
                    self.nodes.note_unavailable(node)
            raise


class _NodeLink(Generic[NodeIo]):
    """A link that ends when the client chooses another node."""

    def __init__(self, link: Link, state: _State[NodeIo], node: Node, monitor: Monitor) -> None:
        self.address = link.address
        self._link = link
        self._state = state
        self._node = node
        self._monitor = monitor

    async def send(self, words: Words) -> None:
        # A follower sends a PING every second, which keeps the health checks running.
        self._monitor.used_at = time.monotonic()
        if self._monitor.is_stopped and words[0] == "PING":
            raise Moved
        await self._link.send(words)

    async def receive(self, limit_s: float) -> Reply:
        if self._state.nodes.current is not self._node:
            raise Moved
        with self._state.noting_errors(self._node):
            return await self._link.receive(limit_s)

    def interrupt(self) -> None:
        self._link.interrupt()

    async def close(self) -> None:
        await self._link.close()
