from django.db import migrations, models
from manual import recipe

from inbox.views import update_synced


def fill(apps, schema_editor):
    update_synced(apps.get_model("inbox", "Message").objects.filter(language=None), language="en")


class Migration(migrations.Migration):
    atomic = False
    dependencies = (("inbox", "0001_mark"),)
    operations = (
        migrations.AddField("Message", "language", models.CharField(max_length=8, null=True)),
        migrations.RunPython(recipe("def protect")),
        migrations.RunPython(fill),
    )
