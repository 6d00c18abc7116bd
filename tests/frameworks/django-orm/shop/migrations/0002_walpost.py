from pathlib import Path

from django.db import migrations


class Migration(migrations.Migration):
    dependencies = [("shop", "0001_initial")]
    operations = [
        migrations.RunSQL([Path(__file__).with_name("walpost.sql").read_text()]),
    ]
