"""A scripted gateway on loopback, so that the tests run the real connections of redis-py."""

import asyncio
import contextlib
import secrets
import socket
import socketserver
import threading
import time
from collections import defaultdict

READY = "server_name:seqsvr\r\nseqsvr_ready:1\r\nseqsvr_cluster:ours\r\nseqsvr_founding:1\r\n"
LIMIT_S = 30
LASTS_S = 1000
BATCH_WAIT_S = 0.05
SILENCE = object()


class Slow:
    """The reply of a slow owner."""

    def __init__(self, value):
        self.value, self.is_ready = value, threading.Event()


def until(condition):
    end = time.monotonic() + LIMIT_S
    while not condition():
        assert time.monotonic() < end, "the condition did not come true"
        time.sleep(0.005)


async def eventually(condition):
    await asyncio.to_thread(until, condition)


def fail(error):
    def callback(*_):
        raise error

    return callback


class Gateway(socketserver.ThreadingTCPServer):
    """`script[command]` holds the next replies: values, errors, SILENCE, or functions for them."""

    daemon_threads = True
    request_queue_size = 256

    def __init__(self):
        super().__init__(("127.0.0.1", 0), _Session)
        self.address = {"host": "127.0.0.1", "port": self.server_address[1]}
        self.script = defaultdict(list)
        self.got = defaultdict(list)
        self.batches = []
        self.parked = {}
        self.sessions = []
        self.is_frozen = False
        self.state = "1 1"
        self.last = 0
        self.info = READY

    def answer_batch(self, calls):
        """Answers each call as a command. A `Slow` reply gets a receipt until it is ready."""
        self.batches.append(calls)
        replies = []
        for command, *words in calls:
            reply = self.parked.pop(command, None) or self.answer(command, words)
            if isinstance(reply, Slow) and reply.is_ready.wait(BATCH_WAIT_S):
                reply = reply.value
            if isinstance(reply, Slow):
                self.parked[receipt := f"?{secrets.token_hex()}"] = reply
                reply = receipt
            replies.append(reply)
        for reply in replies:
            if reply is SILENCE or (isinstance(reply, Exception) and "NOAUTH" in str(reply)):
                return reply
        return [f"!{it}" if isinstance(it, Exception) else it for it in replies]

    def answer(self, command, words):
        self.got[command].append(words)
        if self.is_frozen:
            return SILENCE
        if self.script[command]:
            reply = self.script[command].pop(0)
            return reply() if callable(reply) else reply
        if command in ("SEQ.NEXT", "SEQ.RESERVE"):
            self.last += 1
            ticket = f"{words[1]}.{LASTS_S * 1000}:{self.last}"
            return self.last if command == "SEQ.NEXT" else [ticket, *[self.last] * len(words[3:])]
        if command == "SEQ.CURRENT":
            return [0, "upperBound"]
        if command == "INFO":
            return self.info.encode()
        if command == "SEQ.SETTLE":
            return ["a"] if int(words[1]) >= LASTS_S * 1000 else []
        return [] if command == "SEQ.STABLE" else "OK"

    def ended(self):
        """Returns what became of each number that has not been left to expire."""
        outcomes = {"SEQ.SETTLE": "settled", "SEQ.CANCEL": "cancelled"}
        return {
            int(ticket.split(":")[1]): outcome
            for command, outcome in outcomes.items()
            for ticket, *_ in self.got[command]
            if ticket != "ID"
        }

    def publish(self, state):
        self.state = state
        for session in self.sessions:
            for channel in list(session.channels):
                session.send(["message", channel, state])

    def hang_up(self):
        for session in list(self.sessions):
            with contextlib.suppress(OSError):
                socket.socket.shutdown(session.request, socket.SHUT_RDWR)  # Also below TLS.


class _Session(socketserver.StreamRequestHandler):
    disable_nagle_algorithm = True

    def handle(self):
        self.channels = set()
        self.server.sessions.append(self)
        with contextlib.suppress(ConnectionError):
            while line := self.rfile.readline():
                command, *words = (self._read_word() for _ in range(int(line[1:])))
                if command == "SEQ.BATCH" and not self.server.script[command]:
                    reply = self.server.answer_batch(calls_of(words[0]))
                else:
                    reply = self.server.answer(command, words)
                if command == "SUBSCRIBE" and reply == "OK":
                    for channel in words:
                        self.channels.add(channel)
                        self.send(["subscribe", channel, len(self.channels)])
                        self.send(["message", channel, self.server.state])
                elif reply is not SILENCE:
                    self.send(reply)

    def send(self, reply):
        with contextlib.suppress(OSError):
            self.request.sendall(_encode(reply).encode())

    def _read_word(self):
        word = self.rfile.read(int(self.rfile.readline()[1:]) + 2)[:-2]
        return word.decode(errors="surrogateescape")


def calls_of(packed):
    return [call.split("\udcfe") for call in packed.split("\udcff")[:-1]]


def _encode(reply):
    if isinstance(reply, bytes):
        return f"${len(reply)}\r\n{reply.decode()}\r\n"
    if isinstance(reply, list):
        return f"*{len(reply)}\r\n" + "".join(map(_encode, reply))
    return f"-{reply}\r\n" if isinstance(reply, Exception) else f"+{reply}\r\n"
