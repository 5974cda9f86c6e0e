import redis
from django.apps import AppConfig, apps
from django.conf import settings
from django.db.backends.signals import connection_created

import seqsvr

from .timeouts import limit_statements


def is_visible(counter: str, seq: int) -> bool:
    messages = apps.get_model("inbox.Message").objects
    return messages.filter(inbox=counter.removeprefix("inbox/"), seq__gte=seq).exists()


seqsvr_redis = redis.Redis.from_url(settings.SEQSVR_URL)
client = seqsvr.Client(
    seqsvr_redis,
    nodes=settings.SEQSVR_NODES,
    is_visible=is_visible if settings.SEQSVR_CHECKS_VISIBILITY else None,
)


class InboxConfig(AppConfig):
    name = "inbox"

    def ready(self) -> None:
        connection_created.connect(limit_statements)
