"""Lets `flush` empty the outbox, and replaces the trigger that scanned it on PostgreSQL."""

from typing import Any

from django.db import migrations, models

from coord.django.transactions import create_outbox
from coord.workers.outbox.databases import DIALECTS
from coord.workers.outbox.rows import TABLE


def update(apps: Any, editor: Any) -> None:
    """Bring the table up to date. Django expects one also in a database that has no outbox."""
    if editor.connection.vendor in DIALECTS:
        create_outbox().code(apps, editor)
    elif TABLE not in editor.connection.introspection.table_names():
        editor.create_model(apps.get_model("coord", "OutboxRow"))


class Migration(migrations.Migration):  # type: ignore[misc]
    """Changes no column and no row, and waits for no transaction."""

    dependencies = (("coord", "0001_initial"),)
    operations = (
        # The model is not managed yet, so these only tell Django of columns that exist.
        migrations.AddField("OutboxRow", "retry_us", models.BigIntegerField(db_default=0)),
        migrations.AddField("OutboxRow", "attempts", models.IntegerField(db_default=0)),
        migrations.AlterModelOptions(
            "OutboxRow",
            {
                "default_manager_name": "dumped",
                "default_permissions": (),
                "permissions": (
                    ("view_job", "Can view jobs"),
                    ("change_job", "Can retry and cancel jobs"),
                ),
            },
        ),
        migrations.AlterModelManagers("OutboxRow", [("dumped", models.Manager())]),
        migrations.RunPython(update, migrations.RunPython.noop, atomic=False),
    )
