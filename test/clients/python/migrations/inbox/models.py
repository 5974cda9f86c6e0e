from django.db import models


class User(models.Model):
    pass


class Message(models.Model):
    inbox = models.CharField(max_length=64)
    seq = models.BigIntegerField()
    sender = models.ForeignKey(User, models.RESTRICT, null=True)
    language = models.CharField(max_length=8, null=True)

    class Meta:
        db_table = "messages"
