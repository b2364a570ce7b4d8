"""The table of the outbox as a model, which also carries the permissions for the admin."""

from typing import Any

from django.db import models

from coord.workers.outbox.rows import TABLE


class _NoRows(models.Manager):  # type: ignore[misc]
    """For `dumpdata`: rows in a fixture would run their tasks wherever it is loaded."""

    def get_queryset(self) -> Any:
        return super().get_queryset().none()


class OutboxRow(models.Model):  # type: ignore[misc]
    """A job that waits for the relay."""

    id = models.CharField(primary_key=True, max_length=32)
    created_us = models.BigIntegerField()
    job = models.TextField()
    retry_us = models.BigIntegerField(db_default=0)
    attempts = models.IntegerField(db_default=0)
    error = models.TextField(null=True)

    objects = models.Manager()
    dumped = _NoRows()

    class Meta:
        """The table comes from `create_outbox`. The model is managed so that `flush` empties it."""

        db_table = TABLE
        default_manager_name = "dumped"
        default_permissions = ()
        permissions = (("view_job", "Can view jobs"), ("change_job", "Can retry and cancel jobs"))
