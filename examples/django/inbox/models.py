from django.db import models


class Message(models.Model):
    inbox = models.TextField()
    message_id = models.TextField()
    seq = models.BigIntegerField()
    body = models.TextField()

    class Meta:
        db_table = "messages"
        constraints = (
            models.UniqueConstraint(fields=["inbox", "message_id"], name="messages_by_id"),
        )
        indexes = (models.Index(fields=["inbox", "seq"], name="messages_by_seq"),)
