from django.db import models
from django.db.models.functions import Upper


class User(models.Model):
    name = models.TextField(primary_key=True)
    is_active = models.BooleanField(db_default=True)

    class Meta:
        db_table = "users"
        constraints = (models.UniqueConstraint(Upper("name"), name="users_ignoring_case"),)


class Message(models.Model):
    inbox = models.TextField()
    message_id = models.TextField()
    seq = models.BigIntegerField()
    body = models.TextField()
    is_deleted = models.BooleanField(db_default=False)

    class Meta:
        db_table = "messages"
        constraints = (
            models.UniqueConstraint(fields=["inbox", "message_id"], name="messages_by_id"),
        )
        indexes = (models.Index(fields=["inbox", "seq"], name="messages_by_seq"),)
