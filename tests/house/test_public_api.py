"""What users may rely on: pinned, so that nothing comes or goes by accident.

`make api` rewrites the list; a person reads the difference.
"""

import ast
import importlib
import inspect
import re
import subprocess
import sys
from collections.abc import Iterator

import click
import pytest

from coord.cli.main import main
from coord.cli.settings import ConfigurableCommand
from coord.protocol import codec, frames
from coord.store.snapshots import blocks
from coord.transport import framing
from coord.wal import identity, origin, segment, snapshot, watermark
from coord.workers.console.routes import ROUTES
from tests.house.blocking_types import ROOT, write_stubs
from tests.house.test_job_options import write_options
from tests.house.test_state_diagram import write_diagram

FACES = (
    "coord",
    "coord.aio",
    "coord.celery",
    "coord.django",
    "coord.integrations.flask",
    "coord.integrations.opentelemetry",
    "coord.integrations.sentry",
    "coord.recipes",
    "coord.recipes.blocking",
    "coord.testing",
    "coord.workers",
    "coord.workers.blocking",
)
LAZY = (
    "coord.celery",
    "coord.django",
    "coord.recipes",
    "coord.testing",
    "coord.workers",
    "coord.workers.gates",
    "coord.workers.pipelines",
)
"""Packages that import their names on first use."""
PINNED = ROOT / "docs" / "public.txt"
FORMATS = {
    "identity": identity.FORMAT_VERSION,
    "origin": origin.FORMAT_VERSION,
    "log": segment.FORMAT_VERSION,
    "snapshot": snapshot.FORMAT_VERSION,
    "packed-snapshot": snapshot.PACKED_VERSION,
    "incremental-snapshot": snapshot.PARTS_VERSION,
    "lean-snapshot": snapshot.LEAN_VERSION,
    "large-value-snapshot": snapshot.LARGE_VERSION,
    "watermark": watermark.FORMAT_VERSION,
    "store": blocks.VERSION,
    "entry": codec.BATCH_VERSION,
    "client-protocol": frames.PROTOCOL_VERSION,
    "framing": framing.VERSION,
}


def public_names() -> list[str]:
    """Return every public name, as `module.name`."""
    return [f"{face}.{name}" for face in FACES for name in sorted(_names_of(face))]


def _names_of(face: str) -> list[str]:
    if not face.startswith("coord.integrations."):
        return list(getattr(importlib.import_module(face), "__all__", ()))
    # Read, not imported: the library may be missing.
    text = ROOT.joinpath(*face.split(".")).with_suffix(".py").read_text()
    return list(ast.literal_eval(text.partition("__all__ = ")[2].partition("\n")[0]))


def commands(path: str = "coord", group: click.Group = main) -> Iterator[tuple[str, click.Command]]:
    context = click.Context(group)
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        yield f"{path} {name}", command
        if isinstance(command, click.Group):
            yield from commands(f"{path} {name}", command)


def visible_flags(options: list[click.Option]) -> list[str]:
    """Return the flags that the help shows, including the second one of `--on/--off`."""
    visible = [option for option in options if not option.hidden]
    return sorted(flag for option in visible for flag in (*option.opts, *option.secondary_opts))


def public_lines() -> list[str]:
    """Return the list of all that is public."""
    options = {
        path: [each for each in command.params if isinstance(each, click.Option)]
        for path, command in commands()
    }
    flags = [" ".join(("command", path, *visible_flags(found))) for path, found in options.items()]
    variables = {
        f"setting {variable}"
        for path, command in commands()
        if isinstance(command, ConfigurableCommand)
        for each in options[path]
        if not each.hidden
        for variable in command.variables(each)
    }
    routes = [
        f"route {method} {route.path}" for route in ROUTES for method in route.methods - {"HEAD"}
    ]
    return [
        *(f"name {name}" for name in public_names()),
        *sorted(flags),
        *sorted(variables),
        *sorted(routes),
        *(f"format {name} {version}" for name, version in FORMATS.items()),
    ]


def test_the_public_names_are_those_that_were_agreed_on() -> None:
    pinned = PINNED.read_text().splitlines()
    found = public_lines()
    assert set(found) - set(pinned) == set(), "new: run `make api` if it is meant"
    assert set(pinned) - set(found) == set(), "lost: add an upgrade step, and run `make api`"


@pytest.mark.parametrize("name", public_names())
def test_every_public_name_is_there_and_explains_itself(name: str) -> None:
    module, _, attribute = name.rpartition(".")
    if module.startswith(("coord.django", "coord.integrations.")):
        library = module.rpartition(".")[2]
        needed = {"sentry": "sentry_sdk", "opentelemetry": "opentelemetry.instrumentation"}
        pytest.importorskip(needed.get(library, library))
    found = getattr(importlib.import_module(module), attribute)
    if inspect.isclass(found) or inspect.isfunction(found) or inspect.ismodule(found):
        assert inspect.getdoc(found), f"{name} has no docstring"


def test_importing_everything_starts_nothing_and_reads_no_settings() -> None:
    script = """
import os, pkgutil, sys, threading
import coord
class Watched(dict):
    def __getitem__(self, key): return self.get(key)
    def get(self, key, default=None):
        assert not key.startswith("COORD"), f"an import reads {key}"
        return super().get(key, default)
os.environ = Watched(os.environ)
for found in pkgutil.walk_packages(coord.__path__, "coord."):
    if not found.name.endswith(("__main__", ".django.admin", ".django.models")):  # Django does
        try:
            __import__(found.name)
        except ModuleNotFoundError as error:
            extras = ("starlette", "uvicorn", "celery", "kombu", "amqp")
            extras += ("asgiref", "django", "django_tasks", "flask", "opentelemetry", "sentry_sdk")
            assert error.name.partition(".")[0] in extras, error
assert threading.active_count() == 1, threading.enumerate()
"""
    done = subprocess.run(
        [sys.executable, "-W", "error", "-c", script], capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stderr


_DECLARING = "from coord.workers import App; App().job(name='f')(lambda: None)"
_NEEDLESS_FOR_DECLARING = (
    "structlog rich click coord.recipes.blocking_proxy "
    "coord.workers.worker.worker "
    "coord.workers.flows.flow coord.workers.pipelines.store coord.workers.schedules.store"
)
_COMMAND = "from coord.cli import main; main(['{}', '--help'], standalone_mode=False)"
_WORKER_AT_FIRST_JOB = (
    "import coord.workers.child.__main__; from coord.cli import main; "
    "main(['worker', 'start', '--help'], standalone_mode=False)"
)
_JOB_FEATURES = (
    "coord.workers.flows.waker coord.workers.gates.run_reads coord.workers.limits.store "
    "coord.workers.outbox.rows coord.workers.schedules.schedule"
)


@pytest.mark.parametrize(
    ("program", "forbidden"),
    [
        (
            _DECLARING,
            f"{_NEEDLESS_FOR_DECLARING} asyncio logging coord.client.client coord.protocol.frames",
        ),
        (f"import coord.workers.child.__main__; {_DECLARING}", _NEEDLESS_FOR_DECLARING),
        (_COMMAND.format("worker"), "rich pygments"),
        (_WORKER_AT_FIRST_JOB, f"rich pygments coord.config {_JOB_FEATURES}"),
        (_COMMAND.format("serve") + "; import coord.node.serve", "rich pygments"),
    ],
    ids=["producer", "child", "worker commands", "worker", "member"],
)
def test_processes_start_without_the_slow_imports_that_they_do_not_need(
    program: str, forbidden: str
) -> None:
    """Mark the import of such a module as `lazy`. An annotation of a field also resolves it."""
    script = f"import sys; {program}; print(*sys.modules, file=sys.stderr)"
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=True
    )
    loaded = done.stderr.split()
    assert "coord" in loaded
    assert [name for name in forbidden.split() if name in loaded] == []


def test_child_preloads_the_modules_that_handles_import_lazily() -> None:
    late = {
        line.split()[2]
        for name in (
            "functions/handle",
            "functions/function",
            "functions/runnable",
            "app/connections",
        )
        for line in (ROOT / f"workers/{name}.py").read_text().splitlines()
        if re.match(r"lazy from coord\.(?!django)", line)
    }
    script = "import sys, coord.workers.child.__main__; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", script], text=True).split()
    assert "coord.workers.jobs.store" in late
    assert late - set(loaded) == set()


def test_importing_the_client_does_not_import_the_server() -> None:
    script = "import sys, coord.api; print(*(name for name in sys.modules if name[:6] == 'coord.'))"
    done = subprocess.run(
        [sys.executable, "-c", script], capture_output=True, text=True, check=True
    )
    loaded = done.stdout.split()
    server = {"node", "raft", "store", "wal", "cli", "testing"}
    assert "coord.client" in loaded
    assert [name for name in loaded if name.split(".")[1] in server] == []


if __name__ == "__main__":
    write_options()
    write_diagram()
    write_stubs()
    PINNED.write_text("\n".join(public_lines()) + "\n")
