"""`manage.py coord_worker`: run the tasks of a backend."""

import time
from argparse import ArgumentParser, BooleanOptionalAction
from typing import Any

from django.conf import settings

from coord.django.backend import Backend
from coord.django.management.base import ProcessCommand
from coord.django.releases import Release
from coord.django.schedules import declared_schedules
from coord.errors import MaybeDone, Refused, Unavailable

RETRY_S = 1.0
_OF_CONNECTION = ("--endpoints", "--space", "--user", "--cacert", "--cert", "--config")


class Command(ProcessCommand):
    """Runs `coord worker start`."""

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
        parser.add_argument("--no-relay", action="store_true", help="Leave the outbox to others.")
        parser.add_argument(
            "--no-schedules", action="store_true", help="Do not store the periodic tasks."
        )

    def prepare(self, backend: Backend, options: dict[str, Any]) -> list[str]:
        """See ProcessCommand."""
        tags = [] if options["no_schedules"] else self._store_schedules(backend, options)
        queues = options["queues"] or ",".join(sorted(backend.queues)) or "*"
        reloads = settings.DEBUG if options["reload"] is None else options["reload"]
        flags = {"--reload": reloads, "--until-empty": options["until_empty"]}
        level = ("warning", "info", "debug", "debug")[options["verbosity"]]
        order = [] if options["queues"] else ["--fair"]
        chosen = [*tags, *(flag for flag, is_on in flags.items() if is_on)]
        if not options["no_relay"]:
            chosen += [f"--relay=django:{alias}" for alias in backend.outbox_databases]
        return ["worker", "start", "--queues", queues, "--log-level", level, *order, *chosen]

    def _store_schedules(self, backend: Backend, options: dict[str, Any]) -> list[str]:
        """Store the schedules; if there are any, wait for the cluster as the worker would.

        Returns:
            The options by which the worker shows its release.
        """
        release, has_any = Release(backend), bool(declared_schedules(backend))
        if any(each.partition("=")[0] in _OF_CONNECTION for each in options["more"]):
            if has_any:
                self._warn("the worker connects otherwise than the settings say")
            return []
        while True:
            try:
                if not release.store_schedules():
                    self.stderr.write("a newer release runs; its schedules stay until it has gone")
                    self.start_beside(backend, options, "coord.django.releases", backend.alias)
            except (Unavailable, MaybeDone) as error:
                if has_any:
                    self.stderr.write(f"waiting for the cluster, to store the schedules: {error}")
                    time.sleep(RETRY_S)
                    continue
                self._warn(error)
            except Refused as error:  # as for the role `worker`; tasks must run all the same
                self._warn(error)
            return [f"--tag={release.tag}"]

    def _warn(self, why: object) -> None:
        self.stderr.write(f"the schedules are not updated: {why}; run manage.py coord_schedules")
