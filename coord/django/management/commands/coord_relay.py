"""`manage.py coord_relay`: enqueue the rows of the outbox, without a worker."""

from argparse import ArgumentParser
from typing import Any

from coord.django.backend import Backend
from coord.django.management.base import ProcessCommand


class Command(ProcessCommand):
    """Runs `coord outbox relay`."""

    help = "Enqueue the rows of the outbox, and delete them."

    def add_arguments(self, parser: ArgumentParser) -> None:
        """See BaseCommand."""
        super().add_arguments(parser)
        parser.add_argument(
            "--database",
            default="default",
            help="The database to use: an alias in the DATABASES setting.",
        )
        parser.add_argument("--once", action="store_true", help="Exit when the table is empty.")

    def prepare(self, backend: Backend, options: dict[str, Any]) -> list[str]:
        """See ProcessCommand."""
        once = ["--once"] if options["once"] else []
        return ["outbox", "relay", f"django:{options['database']}", *once]
