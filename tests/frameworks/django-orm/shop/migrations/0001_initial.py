from django.db import migrations, models


class Migration(migrations.Migration):
    initial = True
    operations = [
        migrations.CreateModel(
            "Order",
            [
                (
                    "id",
                    models.AutoField(
                        "ID", auto_created=True, primary_key=True, serialize=False
                    ),
                ),
                ("total", models.IntegerField()),
            ],
            options={"db_table": "orders"},
        ),
    ]
