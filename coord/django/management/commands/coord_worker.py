"""`manage.py coord_worker`: run the tasks of a backend."""

from argparse import ArgumentParser, BooleanOptionalAction
from typing import Any

from django.conf import settings

from coord.django.backend import Backend
from coord.django.management.handing_over import HandingOver


class Command(HandingOver):
    """Becomes `coord worker start`."""

    help = "Run tasks. After --, all options of `coord worker start` work: coord_worker -- -c 8"

    def add_arguments(self, parser: ArgumentParser) -> None:
        """See BaseCommand."""
        super().add_arguments(parser)
        parser.add_argument(
            "-Q", "--queues", help="Queues to serve: a,b,c, or 'mail.*'. Default: all QUEUES."
        )
        parser.add_argument(
            "--until-empty", action="store_true", help="Run the tasks that are there, and end."
        )
        parser.add_argument(
            "--reload",
            action=BooleanOptionalAction,
            help="Import the tasks again when a Python file changes. Default: DEBUG.",
        )

    def command(self, backend: Backend, options: dict[str, Any]) -> list[str]:
        """See HandingOver."""
        queues = options["queues"] or ",".join(sorted(backend.queues)) or "default"
        reloads = settings.DEBUG if options["reload"] is None else options["reload"]
        flags = {"--reload": reloads, "--until-empty": options["until_empty"]}
        level = ("warning", "info", "debug", "debug")[options["verbosity"]]
        order = [] if options["queues"] else ["--fair"]
        chosen = [flag for flag, is_on in flags.items() if is_on]
        return ["worker", "start", "--queues", queues, "--log-level", level, *order, *chosen]
