from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True

    dependencies = []

    operations = [
        migrations.CreateModel(
            name="Message",
            fields=[
                (
                    "id",
                    models.BigAutoField(
                        auto_created=True, primary_key=True, serialize=False, verbose_name="ID"
                    ),
                ),
                ("inbox", models.TextField()),
                ("message_id", models.TextField()),
                ("seq", models.BigIntegerField()),
                ("body", models.TextField()),
            ],
            options={
                "db_table": "messages",
                "indexes": [models.Index(fields=["inbox", "seq"], name="messages_by_seq")],
                "constraints": [
                    models.UniqueConstraint(fields=("inbox", "message_id"), name="messages_by_id")
                ],
            },
        ),
    ]
