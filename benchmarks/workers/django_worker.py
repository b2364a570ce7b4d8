"""What a Django worker with eight children takes, as the guide starts it, beside Celery's (Linux).

The project has Django's admin, the REST framework, boto3, requests and one periodic task. Both
workers run the system checks. coord's also stores the schedule and relays the outbox; Celery runs
without beat. Memory is the PSS of anonymous pages after 300 tasks. Exit code 1: a floor is missed.
"""

import os
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from contextlib import ExitStack
from pathlib import Path

import click

from benchmarks.workers.small_site import Site, anonymous_mib, cpu_ms_at_rest, cpu_ms_so_far

TASKS = 300
MEMORY = "memory, MiB"
FIRST_TASK = "first task: CPU time, s"
START = "whole start: CPU time, s"
MOST_BESIDE_CELERY = {MEMORY: 0.55, FIRST_TASK: 1.0, START: 1.0}
_DIRECT = "coord worker start -A coord.django.backends:default -Q * -c 8"
COMMANDS = {
    "coord": f"{_DIRECT} --preload",
    "manage.py": "manage coord_worker -- --preload -c 8",
    "no preload": _DIRECT,
    "celery": "celery -A project.queue worker -c 8 --without-gossip --without-mingle",
}

_SETTINGS = """SECRET_KEY, USE_TZ, ROOT_URLCONF = "benchmark", True, "project.urls"
_PARTS = ("admin", "auth", "contenttypes", "sessions", "messages")
INSTALLED_APPS = [*(f"django.contrib.{each}" for each in _PARTS), "rest_framework", "project"]
SILENCED_SYSTEM_CHECKS = [f"admin.E{number}" for number in (403, 408, 409, 410)]
DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": "db.sqlite3",
                         "OPTIONS": {"transaction_mode": "IMMEDIATE"}}}
"""
_FOR_COORD = """INSTALLED_APPS += ["coord.django"]
TASKS = {"default": {"BACKEND": "coord.django.Backend", "OPTIONS": {"strict": True}}}
"""
_URLS = """from django.contrib import admin
from django.urls import path
from rest_framework import viewsets
urlpatterns = [path("admin/", admin.site.urls)]
"""
_MANAGE = """import sys
from django.core.management import execute_from_command_line
execute_from_command_line(["manage.py", *sys.argv[1:]])
"""
_QUEUE = """import os
from celery import Celery
app = Celery(broker=os.environ["REDIS"], backend=os.environ["REDIS"])
app.conf.update(task_acks_late=True, worker_prefetch_multiplier=1)
app.conf.beat_schedule = {"sweep": {"task": "project.tasks.sweep", "schedule": 365 * 86400}}
app.autodiscover_tasks()
"""
_TASKS = """import boto3, requests
from django.contrib.auth.models import User
from rest_framework import serializers
{head}
{periodic}
@task
def sweep(): ...
@task
def note(number):
    User.objects.count()
    with open("ran", "a") as file:
        file.write(".")
"""
_OF_COORD = """from django.tasks import task
from coord.django import periodic"""
_SHOP = "import django; django.setup()\nfrom project.tasks import note\nsend = note.{}"


class Project(Site):
    """The Django project, store and worker of one system."""

    def __init__(self, folder: Path, system: str) -> None:
        super().__init__(Path(sys.executable), folder, system)
        self._command, is_celery = COMMANDS[system], system == "celery"
        self._environment["DJANGO_SETTINGS_MODULE"] = "project.settings"
        head = "from project.queue import app\ntask = app.task" if is_celery else _OF_COORD
        periodic = "" if is_celery else '@periodic("365d")'
        files = {
            "project/__init__": "",
            "project/settings": _SETTINGS + ("" if is_celery else _FOR_COORD),
            "project/urls": _URLS,
            "project/queue": _QUEUE,
            "project/tasks": _TASKS.format(head=head, periodic=periodic),
            "manage": _MANAGE,
            "shop": _SHOP.format("delay" if is_celery else "enqueue"),
        }
        (folder / "project").mkdir()
        for name, text in files.items():
            (folder / f"{name}.py").write_text(text)
        migrating = [sys.executable, "manage.py", "migrate", "-v0"]
        subprocess.run(migrating, cwd=folder, env=self._environment, check=True)

    def measure(self) -> dict[str, float]:
        """Run a worker, and return what it has taken."""
        self.send(1)
        with self._process(self._command) as pid:
            self.wait_for_jobs()
            first_task_ms = cpu_ms_so_far(pid)
            start_ms = cpu_ms_at_rest(pid)
            self.send(TASKS)
            self.wait_for_jobs()
            return {
                MEMORY: anonymous_mib(pid),
                FIRST_TASK: first_task_ms / 1000,
                START: start_ms / 1000,
            }


@click.command(help=__doc__)
@click.option("--rounds", type=click.IntRange(1), default=3, help="Runs of each system.")
@click.option("--no-preload", is_flag=True, help="Also run a worker that does not preload.")
def main(*, rounds: int, no_preload: bool) -> None:
    systems = [each for each in COMMANDS if no_preload or each != "no preload"]
    found: dict[str, dict[str, list[float]]] = defaultdict(lambda: defaultdict(list))
    with tempfile.TemporaryDirectory(prefix="coord-django-") as folder, ExitStack() as stack:
        projects = {each: Project(Path(tempfile.mkdtemp(dir=folder)), each) for each in systems}
        for project in projects.values():
            stack.enter_context(project.store())
        for system in systems * rounds:
            for figure, value in projects[system].measure().items():
                found[figure][system].append(value)
    click.echo(f"{os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}, medians and ranges")
    is_kept = True
    for figure, by_system in found.items():
        for system, values in by_system.items():
            ratio = statistics.median(values) / statistics.median(by_system["celery"])
            spread = f"({min(values):.2f} to {max(values):.2f})  {ratio:.2f} times Celery"
            click.echo(f"{figure:26}{system:12}{statistics.median(values):8.2f}  {spread}")
            is_kept &= system != "coord" or ratio <= MOST_BESIDE_CELERY[figure]
    sys.exit(0 if is_kept else 1)


if __name__ == "__main__":
    main()
