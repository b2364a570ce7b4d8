"""Replaces the trigger that depended on the `search_path` of a commit, on PostgreSQL."""

from django.db import migrations

from coord.django.transactions import create_outbox


class Migration(migrations.Migration):  # type: ignore[misc]
    """Changes no column and no row, and waits for no transaction."""

    dependencies = (("coord", "0002_flush_and_trigger"),)
    operations = (
        migrations.RunPython(create_outbox().code, migrations.RunPython.noop, atomic=False),
    )
