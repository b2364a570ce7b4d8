"""The tables of the orders and of the outbox."""

from django.db import migrations, models

from coord.django import create_outbox


class Migration(migrations.Migration):
    """Creates both."""

    initial = True
    operations = (
        migrations.CreateModel(
            "Order",
            [
                (
                    "id",
                    models.BigAutoField(
                        auto_created=True, primary_key=True, serialize=False, verbose_name="ID"
                    ),
                ),
                ("item", models.TextField()),
                ("state", models.TextField(default="ordered")),
            ],
        ),
        create_outbox(),
    )
