"""Runs the requests of driver.ts with redis-py."""

import sys

import redis
from redis.client import PubSub


def flatten(reply: object) -> list[str]:
    if isinstance(reply, list):
        return [word for item in reply for word in flatten(item)]
    return [str(reply)]


def run(client: redis.Redis, pubsub: PubSub, verb: str, args: list[str]) -> object:
    if verb == "subscribe":
        return pubsub.subscribe(args[0])
    if verb == "message":
        message = next(pubsub.listen())
        return [message["channel"], message["data"]]
    if verb == "unsubscribe":
        pubsub.unsubscribe()
        return list(pubsub.listen())
    if verb == "incr":
        return client.incr(args[0])
    if verb == "incrby":
        return client.incrby(args[0], int(args[1]))
    if verb == "get":
        return client.get(args[0])
    if verb in ("pipeline", "multi"):
        pipeline = client.pipeline(transaction=verb == "multi")
        for key in args:
            pipeline.incr(key)
        return pipeline.execute()
    return client.execute_command(*args)


def main() -> None:
    client = redis.Redis()
    pubsub = client.pubsub()
    for line in sys.stdin:
        verb, *args = line.split()
        try:
            if verb == "connect":
                client.close()
                options = {"protocol": 2} if args[1] == "resp2" else {}
                client = redis.Redis.from_url(args[0], decode_responses=True, **options)
                pubsub = client.pubsub(ignore_subscribe_messages=True)
                verb, args = "call", ["ECHO", "connected"]
            print("ok", *flatten(run(client, pubsub, verb, args)), flush=True)
        except redis.RedisError as error:
            print("error", type(error).__name__, error, flush=True)


if __name__ == "__main__":
    main()
