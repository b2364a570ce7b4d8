"""The bases of coord's management commands."""

import json
import os
import subprocess
import sys
from argparse import SUPPRESS, ArgumentParser
from pathlib import Path
from typing import Any

from django.core import mail
from django.core.exceptions import ImproperlyConfigured
from django.core.management.base import BaseCommand, CommandError

from coord.client.config.connection import unpack_connection
from coord.client.config.credentials import Access, set_variables
from coord.client.config.settings import ENDPOINTS_VARIABLE, endpoints_from
from coord.django.backend import Backend, backend_of
from coord.django.worker_checks import CHECKED
from coord.errors import CoordError
from coord.workers.app.django_setup import LAUNCH


class BackendCommand(BaseCommand):  # type: ignore[misc]
    """A command for one backend."""

    def add_arguments(self, parser: ArgumentParser) -> None:
        """See BaseCommand."""
        parser.add_argument(
            "--backend",
            default="default",
            help="The task backend to use: an alias in the TASKS setting.",
        )

    def run(self, backend: Backend, options: dict[str, Any]) -> None:
        """Do the work."""
        raise NotImplementedError

    def handle(self, *args: str, **options: Any) -> None:
        """See BaseCommand."""
        try:
            self.run(backend_of(options["backend"]), options)
        except (ImproperlyConfigured, CoordError) as error:
            raise CommandError(error) from error


class ProcessCommand(BackendCommand):
    """Runs `coord` with the application of a backend.

    If it is the command of this process, `coord` replaces that, so that signals reach it directly.
    Otherwise, as under `call_command`, it waits for a process of its own.
    """

    def add_arguments(self, parser: ArgumentParser) -> None:
        """See BaseCommand."""
        super().add_arguments(parser)
        parser.add_argument("--only-set-up", action="store_true", help=SUPPRESS)
        parser.add_argument("more", nargs="*", metavar="-- OPTION", help="Options for `coord`.")

    def prepare(self, backend: Backend, options: dict[str, Any]) -> list[str]:
        """Do what comes first, and return the arguments of `coord`, without the application."""
        raise NotImplementedError

    def run(self, backend: Backend, options: dict[str, Any]) -> None:
        """See BackendCommand."""
        if options["only_set_up"]:
            return
        if hasattr(mail, "outbox"):  # which Django's test environment sets
            raise CommandError(
                f"{self._name} starts processes that would use the real database instead of the "
                "test's; run tasks with coord.workers.Kit(coord.django.get_app())"
            )
        command = [sys.executable, "-m", "coord.cli", *self.prepare(backend, options)]
        command += ["--app", f"coord.django.backends:{backend.alias}", *options["more"]]
        environment = self._environment(backend, options)
        if self._is_whole_process:
            backend.app.close()
            self.stdout.flush()
            os.execve(sys.executable, command, environment)
        command.append(f"--parent-pid={os.getpid()}")
        with subprocess.Popen(
            command,
            env=environment,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            errors="replace",
            start_new_session=True,
        ) as process:
            try:
                for line in process.stdout or ():
                    self.stdout.write(line)
            except BaseException:
                process.terminate()
                process.communicate()
                raise
        if code := process.returncode:
            raise CommandError(f"{self._name} exited with code {code}", returncode=max(code, 1))

    @property
    def _name(self) -> str:
        return type(self).__module__.rpartition(".")[2]

    @property
    def _is_whole_process(self) -> bool:
        return bool(self._called_from_command_line) and sys.argv[1:2] == [self._name]

    def _environment(self, backend: Backend, options: dict[str, Any]) -> dict[str, str]:
        """Return what lets other processes find the project as this one did, and its cluster."""
        script = Path(sys.argv[0]).absolute()
        argv = []
        if script.is_file() and (self._is_whole_process or script.name == "manage.py"):
            argv = [str(script), self._name, "--only-set-up", "--skip-checks"]
            argv += [
                f"--{name}={options[name]}" for name in ("backend", "settings") if options[name]
            ]
        path = [os.path.abspath(folder) for folder in sys.path]
        launch = {"path": path, "argv": argv, "folder": os.getcwd()}
        environment = os.environ | {LAUNCH: json.dumps(launch), CHECKED: "1"}
        given: Any = {name: backend.options.get(name) or None for name in Access.__annotations__}
        named, access = unpack_connection(
            backend.options.get("endpoints") or None, given, os.environ
        )
        if named:
            environment[ENDPOINTS_VARIABLE] = ",".join(endpoints_from(named, {}))
        set_variables(environment, access)
        return environment
