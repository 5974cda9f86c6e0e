from django.db import migrations, models
from manual import recipe


class Migration(migrations.Migration):
    operations = (
        migrations.CreateModel("User", [("id", models.AutoField(primary_key=True))]),
        migrations.CreateModel(
            "Message",
            [
                ("id", models.AutoField(primary_key=True)),
                ("inbox", models.CharField(max_length=64)),
                ("seq", models.BigIntegerField()),
                ("sender", models.ForeignKey("inbox.User", models.RESTRICT, null=True)),
            ],
            {"db_table": "messages"},
        ),
        migrations.RunPython(recipe("def protect")),
    )
