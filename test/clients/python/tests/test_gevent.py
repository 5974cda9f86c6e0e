import os
import socket
import subprocess
import sys
from pathlib import Path

import httpx
import pytest

LIMIT_S = 60


@pytest.mark.parametrize("patch", ["in the worker", "before import"])
def test_preloaded_worker_follows_and_leaves_the_readers_of_the_master_alone(patch):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        flags = ["-k", "gevent", "--preload", "--no-control-socket", "--graceful-timeout=1"]
        server = subprocess.Popen(
            [
                sys.executable,
                "-Bm",
                "gunicorn",
                *flags,
                f"-bfd://{listener.fileno()}",
                "gevent_app:app",
            ],
            cwd=Path(__file__).parent,
            env={**os.environ, "PATCH": patch},
            pass_fds=[listener.fileno()],
            stdout=subprocess.PIPE,
        )
        try:
            url = f"http://127.0.0.1:{listener.getsockname()[1]}"
            with httpx.Client(timeout=LIMIT_S, trust_env=False) as web:
                assert [int(web.get(url).text) for _ in range(20)] == list(range(2, 22))
        finally:
            server.terminate()
            output, _ = server.communicate(timeout=LIMIT_S)
    assert {int(line.split()[0]) for line in output.splitlines()} == {server.pid}
