"""gunicorn reads this file when it starts in this folder."""

import atexit
import gc
import signal
from types import FrameType

from gunicorn.workers.base import Worker

worker_class = "gevent"  # With any pool of threads, each waiting device would occupy one.
workers = 2
worker_connections = 10_000
keepalive = 1  # A worker that stops waits this many seconds for idle connections.


def post_worker_init(worker: Worker) -> None:
    from inbox.views import client, feed

    def stop(number: int, frame: FrameType | None) -> None:
        worker.handle_exit(number, frame)
        worker.cfg.set("keepalive", 0)  # Each connection now ends with its answer.
        feed.close()  # Otherwise the worker would wait for every device.

    signal.signal(signal.SIGTERM, stop)
    atexit.register(client.close)
    atexit.register(gc.freeze)  # A last garbage collection would only delay the exit.
