"""Runs lines of docs/redis.md with redis-py and Django's cache.

patterns.suite.ts describes the arguments.
"""

import sys

import redis
from django.core.cache.backends.redis import RedisCache


def main() -> None:
    url, key, *lines = sys.argv[1:]
    names = {"key": key, "r": redis.Redis.from_url(url), "cache": RedisCache(url, {})}
    for line in lines:
        try:
            print("ok", eval(line, names))
        except redis.RedisError as error:
            print("error", error)


if __name__ == "__main__":
    main()
