from django.db import migrations, models
from django.db.models.functions import Upper


class Migration(migrations.Migration):
    dependencies = [("inbox", "0001_initial")]

    operations = [
        migrations.AddField("Message", "is_deleted", models.BooleanField(db_default=False)),
        migrations.CreateModel(
            name="User",
            fields=[
                ("name", models.TextField(primary_key=True, serialize=False)),
                ("is_active", models.BooleanField(db_default=True)),
            ],
            options={"db_table": "users"},
        ),
        migrations.AddConstraint(
            "User", models.UniqueConstraint(Upper("name"), name="users_ignoring_case")
        ),
        # Existing inboxes keep their spelling.
        migrations.RunSQL(
            "INSERT INTO users (name) SELECT DISTINCT inbox FROM messages ON CONFLICT DO NOTHING",
            reverse_sql=migrations.RunSQL.noop,
        ),
    ]
