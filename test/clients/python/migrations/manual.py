"""Runs the code of docs/mark.md, which migrations.suite.ts copies here."""

import os
import re
from contextlib import nullcontext
from pathlib import Path

import redis

import seqsvr

client = seqsvr.Client(redis.Redis.from_url(os.environ["SEQSVR_URL"]))
PAGE = Path(__file__).with_name("mark.md").read_text()


def recipe(words, /, **names):
    """Runs the block that contains these words, and returns the last name that it defines."""
    (block,) = (it for it in re.findall(r"```python\n(.*?)```", PAGE, re.DOTALL) if words in it)
    names |= {"client": client}
    exec(block, names)
    return list(names.values())[-1]


def is_retryable(error):
    """Whether a repeatable transaction runs again after this error."""
    runs = []

    def work(_):
        runs.append(None)
        raise error

    error_of(lambda: client.transaction(nullcontext, work, repeatable=True))
    return len(runs) > 1


def error_of(call):
    try:
        call()
    except Exception as error:
        return error
    raise AssertionError("the mark has accepted the statement")
