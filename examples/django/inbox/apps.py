import redis
from django.apps import AppConfig
from django.conf import settings

import seqsvr

client = seqsvr.Client(
    redis.Redis(host=settings.SEQSVR_HOST, port=settings.SEQSVR_PORT), nodes=settings.SEQSVR_NODES
)
follower = seqsvr.Follower(client)


class InboxConfig(AppConfig):
    name = "inbox"
