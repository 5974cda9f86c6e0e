"""Shares one TLS context between the connections that have the settings of one Redis client.

Most versions of redis-py build one for each connection. That loads the system's root certificates,
which takes as long as a thousand calls, and blocks an event loop.
"""

import contextlib
import os
import socket
import threading
from typing import Any, cast
from weakref import WeakKeyDictionary
lazy import ssl  # Python may be built without it.

import redis.asyncio

from .._errors import or_valkey
from .io import Connection, PerProcess, Pool

_FILE_OPTIONS = ("ssl_certfile", "ssl_keyfile", "ssl_ca_certs", "ssl_ca_path")
FIRST_WAIT_MAX_S = 0.5
"""How long other connections wait for the context of the first, whose node may be frozen."""
_lock = PerProcess(lambda: threading.Lock())  # gevent may replace the class after our import.
_contexts: WeakKeyDictionary[Pool, tuple[object, ssl.SSLContext]] = WeakKeyDictionary()


def share_async_context(pool: Pool, connection: Connection) -> None:
    if type(connection) in or_valkey(redis.asyncio.SSLConnection):
        try:
            version = _version_of(pool)
            context = _context_of(pool, version) or connection.ssl_context.get()
            connection.ssl_context.context = context
            _contexts[pool] = (version, context)
        except OSError as error:
            raise redis.ConnectionError(f"the TLS files cannot be loaded: {error}") from error


def open_socket(pool: Pool, connection: Connection) -> socket.socket:
    """Replaces `_connect` of a blocking connection. redis-py itself opens the first one."""
    kind: Any = type(connection)
    if kind not in or_valkey(redis.SSLConnection) or _has_own_checks(pool):
        return cast(socket.socket, kind._connect(connection))
    version = _version_of(pool)
    with contextlib.ExitStack() as stack:
        if not _context_of(pool, version) and _lock.get().acquire(timeout=FIRST_WAIT_MAX_S):
            stack.callback(_lock.get().release)
        if not (context := _context_of(pool, version)):
            first = kind._connect(connection)
            _contexts[pool] = (version, first.context)
            return cast(socket.socket, first)
    with kind.__base__._connect(connection) as plain:
        return context.wrap_socket(plain, server_hostname=connection.host)


def clear_thread_errors(connection: Connection) -> None:
    """Python can leave a broken pipe in OpenSSL's queue, where it fails the thread's later reads.

    A handshake would clear that queue, but ours run in other threads. A refused setting does too.
    """
    if isinstance(connection, or_valkey(redis.SSLConnection)):
        with contextlib.suppress(ssl.SSLError):
            ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).set_ciphers("")


def _has_own_checks(pool: Pool) -> bool:
    """OCSP checks certificates outside a socket's context, and so does the class of truststore."""
    has_ocsp = any("ocsp" in key and it for key, it in pool.connection_kwargs.items())
    return has_ocsp or ssl.SSLContext.__module__ not in ("ssl", "gevent.ssl")


def _context_of(pool: Pool, version: object) -> ssl.SSLContext | None:
    known, context = _contexts.get(pool, (None, None))
    return context if known == version else None


def _version_of(pool: Pool) -> object:
    """Returns a value that changes with a setting or a file, as in a renewal."""
    options = {key: it for key, it in pool.connection_kwargs.items() if key.startswith("ssl")}
    system = ssl.get_default_verify_paths()
    paths = [system.cafile, system.capath, *map(options.get, _FILE_OPTIONS)]
    files = [os.stat(path) for path in paths if path]
    return options, [(it.st_ino, it.st_mtime_ns, it.st_ctime_ns) for it in files]
