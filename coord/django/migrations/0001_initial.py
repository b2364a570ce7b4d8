"""The table of the outbox, in every database that the routers allow."""

from django.db import migrations, models

from coord.django.transactions import create_outbox


class Migration(migrations.Migration):  # type: ignore[misc]
    """Keeps a table that exists, with its rows."""

    initial = True
    operations = (
        migrations.CreateModel(
            "OutboxRow",
            [
                ("id", models.CharField(primary_key=True, max_length=32, serialize=False)),
                ("created_us", models.BigIntegerField()),
                ("job", models.TextField()),
                ("error", models.TextField(null=True)),
            ],
            options={
                "managed": False,
                "db_table": "coord_outbox",
                "default_permissions": (),
                "permissions": (
                    ("view_job", "Can view jobs"),
                    ("change_job", "Can retry and cancel jobs"),
                ),
            },
        ),
        create_outbox(),
    )
