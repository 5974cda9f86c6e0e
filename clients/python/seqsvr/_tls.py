"""Shares one TLS context between the connections that have the settings of one Redis client.

Most versions of redis-py build one for each connection. That loads the system's root certificates,
which takes as long as a thousand calls, and blocks an event loop.
"""

from __future__ import annotations

import os
import socket
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, cast
from weakref import WeakKeyDictionary

import redis.asyncio

from ._errors import or_valkey
from ._io import Connection, PerProcess, Pool, connection_options

if TYPE_CHECKING:
    from ssl import SSLContext

_FILE_OPTIONS = ("ssl_certfile", "ssl_keyfile", "ssl_ca_certs", "ssl_ca_path")
_lock = PerProcess(lambda: threading.Lock())  # gevent may replace the class after our import.
_contexts: WeakKeyDictionary[Pool, tuple[object, SSLContext]] = WeakKeyDictionary()


def share_async_context(pool: Pool, connection: Connection) -> None:
    if type(connection) in or_valkey(redis.asyncio.SSLConnection):
        try:
            connection.ssl_context.context = _context_of(pool, connection.ssl_context.get)
        except OSError as error:
            raise redis.ConnectionError(f"the TLS files cannot be loaded: {error}") from error


def open_socket(pool: Pool, connection: Connection) -> socket.socket:
    """Replaces `_connect` of a blocking connection. Subclasses and OCSP keep their own checks."""
    kind: Any = type(connection)
    has_ocsp = any("ocsp" in key and it for key, it in pool.connection_kwargs.items())
    if has_ocsp or kind not in or_valkey(redis.SSLConnection):
        return cast(socket.socket, kind._connect(connection))
    context = _context_of(pool, lambda: _blocking_context(pool))
    with kind.__base__._connect(connection) as plain:
        return context.wrap_socket(plain, server_hostname=connection.host)


def _blocking_context(pool: Pool) -> SSLContext:
    """Has redis-py apply its settings to a socket that never connects, and takes the context."""
    kind = pool.connection_class
    with socket.socket() as plain:
        offline = type("Offline", kind.__bases__, {"_connect": lambda _: plain})
        connection = type("OfflineTls", (kind, offline), {})(**connection_options(pool, None, None))
        with connection._connect() as wrapped:
            return cast("SSLContext", wrapped.context)


def _context_of(pool: Pool, build: Callable[[], SSLContext]) -> SSLContext:
    """Builds a new context after a setting or a file has changed, as in a renewal."""
    import ssl  # Python may be built without it.

    options = {key: it for key, it in pool.connection_kwargs.items() if key.startswith("ssl")}
    system = ssl.get_default_verify_paths()
    paths = [system.cafile, system.capath, *map(options.get, _FILE_OPTIONS)]
    files = [os.stat(path) for path in paths if path]
    version = (options, [(it.st_ino, it.st_mtime_ns, it.st_ctime_ns) for it in files])
    with _lock.get():
        if pool not in _contexts or _contexts[pool][0] != version:
            _contexts[pool] = (version, build())
        return _contexts[pool][1]
