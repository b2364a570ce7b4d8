"""Replaces a management command by one of `coord`, so that signals reach that directly."""

import os
import sys
from argparse import ArgumentParser
from typing import Any, NoReturn

from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError

from coord.django.backend import Backend, backend_of


class HandingOver(BaseCommand):  # type: ignore[misc]
    """Runs Django's checks, and then `coord` with the application of a backend."""

    def add_arguments(self, parser: ArgumentParser) -> None:
        """See BaseCommand."""
        parser.add_argument("--backend", default="default", help="An alias in TASKS.")
        parser.add_argument("more", nargs="*", metavar="-- OPTION", help="Options for `coord`.")

    def command(self, backend: Backend, options: dict[str, Any]) -> list[str]:
        """Return the arguments of `coord`, without the application."""
        raise NotImplementedError

    def handle(self, *args: str, **options: Any) -> NoReturn:
        """See BaseCommand."""
        try:
            backend = backend_of(options["backend"])
        except ImproperlyConfigured as error:
            raise CommandError(error) from None
        app = ["--app", f"coord.django.backends:{backend.alias}"]
        command = [*self.command(backend, options), *app, *options["more"]]
        # Its processes have to find the project as this one does, and the same cluster.
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(filter(None, sys.path))}
        for name in ("endpoints", "user", "password", "token", "cacert", "cert", "key"):
            if given := backend.options.get(name):
                text = ",".join(backend.app.endpoints) if name == "endpoints" else str(given)
                environment[f"COORD_{name.upper()}"] = text
        self.stdout.flush()
        os.execve(sys.executable, [sys.executable, "-m", "coord.cli", *command], environment)
