"""The table of the outbox as a model, which also carries the permissions for the admin."""

from django.db import models

from coord.workers.outbox.rows import TABLE


class OutboxRow(models.Model):  # type: ignore[misc]
    """A job that waits for the relay."""

    id = models.CharField(primary_key=True, max_length=32)
    created_us = models.BigIntegerField()
    job = models.TextField()
    error = models.TextField(null=True)

    class Meta:
        """The table comes from `create_outbox`, which projects may have run already."""

        managed = False
        db_table = TABLE
        default_permissions = ()
        permissions = (("view_job", "Can view jobs"), ("change_job", "Can retry and cancel jobs"))
