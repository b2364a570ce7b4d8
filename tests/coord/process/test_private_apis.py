"""What coord uses of other libraries although they do not promise it, and why it has to.

Where one of these names is missing, coord raises an error with that name.
"""

import ast
import asyncio
import importlib
import inspect
import re
import sys
import types
from pathlib import Path

import pytest

from coord.celery.patches import wrap_once
from coord.errors import Misuse

ROOT = Path(__file__).parents[3]
SUBCLASS = "a transport or result backend is a subclass, and these are what its base gives it"
# "module:owner name ...", whose source must have the names.
PRIVATE = {
    "asyncio:TaskGroup _is_base_error _tasks _base_error": "lets Cancelled pass as it is",
    "asyncio:Handle _run": "finds the callback, and so the job, that blocks a loop",
    "asyncio:BaseEventLoop _ready": "the test kit must know when no task can go on",
    "asyncio: _get_running_loop": "asks for the running loop without raising, for each request",
    "concurrent.futures._base: _create_and_install_waiters": "sees which calls a job waits for",
    "asyncio.tasks: _wait": "likewise",
    "asyncio.futures: _chain_future": "likewise",
    "asyncio.tasks: _swap_current_task": "gives each greenlet its own current task",
    "importlib._bootstrap: _load_unlocked": "keeps what an import does when a job is undone",
    "os:_Environ _data": "compares the environment after each job, without a copy",
    "_signal: getsignal": "reads all handlers after each job; the public one is 50 times slower",
    "_locale: setlocale": "likewise",
    "threading:Thread _native_id": "corrects the ID of the main thread after a fork",
    "_thread: RLock allocate_lock": "locks that gevent has not replaced",
    "sys: _getframe _current_frames": "names the caller in a warning, and the place of a blockage",
    "unittest.signals: _results": "tells whether tests are running, to guard real clusters",
    "unittest:TestResult _testRunEntered": "likewise",
    "subprocess:Popen _get_handles": "gives a program the log of the job that starts it",
    "celery.result:AsyncResult _maybe_set_cache _get_task_meta": "how a backend passes results on",
    "celery.schedules:crontab _orig_minute _orig_day_of_week": "shows a cron line as written",
    "celery.backends.base:Backend _get_result_meta _ensure_not_eager _store_result": SUBCLASS,
    "celery.backends.base:Backend _pending_results _pending_messages": SUBCLASS,
    "celery.worker.state: revoked": "makes a worker discard a task in its usual way",
    "kombu.transport.virtual:Channel _active_queues _consumers _tag_to_queue _size": SUBCLASS,
    "kombu.transport.virtual:Channel _inplace_augment_message _next_delivery_tag _purge": SUBCLASS,
    "kombu.transport.virtual:Transport _avail_channels": SUBCLASS,
    "kombu:Connection _info": "copies a connection, whose `info` hides the password",
    "django.db.backends.base.base:BaseDatabaseWrapper run_on_commit atomic_blocks commit": (
        "Django has no hook for a rollback, or before a commit"
    ),
    "django.db.transaction:Atomic _from_testcase": "tells the transaction of a test from others",
    "django.core.management:BaseCommand _called_from_command_line": "only then may `coord` exec",
    "django.dispatch:Signal receivers": "spares a thread if only Django's own receiver listens",
    "sqlalchemy.orm:Session binds": "finds the outbox's database; `__binds` before SQLAlchemy 2.1",
    "asyncpg:Connection _transport": "cuts a connection that hangs, from another thread",
    "pymysql.connections:Connection _sock": "likewise",
    "pg8000.core:CoreConnection _sock": "likewise",
    "requests:Response _content _content_consumed": "rebuilds the response that a step returned",
    "structlog:BoundLoggerBase _processors": "tells whether the worker's own renderer is in use",
    "tempfile:TemporaryDirectory _delete": "a fork deletes only what Python would",
}
# Replaced by wrappers, because Celery has no hooks to hide a password or to send a group at once.
WRAPPED = (
    "celery.app.utils:filter_hidden_settings",
    "celery.app.utils:sanitize_url",
    "celery.canvas:group.apply_async",
    "celery.worker.consumer.connection:Connection.info",
    "kombu.connection:Connection.info",
    "kombu.connection:Connection.__reduce__",
)
INTEGRATIONS = ("coord/celery", "coord/django", "coord/integrations", "workers/outbox")


@pytest.mark.parametrize("line", PRIVATE)
def test_a_private_name_exists(line):
    place, *names = line.split()
    module, _, owner = place.partition(":")
    pytest.importorskip(module.partition(".")[0])
    found = importlib.import_module(module)
    if owner:
        source = inspect.getsource(getattr(found, owner))
        assert [
            name for name in names if not re.search(rf"(self\.|def |  )_*{name}\b", source)
        ] == []
    else:
        assert [name for name in names if not hasattr(found, name)] == []


def test_the_receivers_of_a_signal_begin_with_their_ids():
    signal = pytest.importorskip("django.dispatch").Signal()
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("django.conf.settings", types.SimpleNamespace(configured=False))
        signal.connect(asyncio.run)
    assert [each[0][0] for each in signal.receivers] == [id(asyncio.run)]


@pytest.mark.parametrize("place", WRAPPED)
def test_a_function_is_wrapped(place):
    pytest.importorskip("celery")
    from coord.celery.passwords import hide_passwords
    from coord.celery.pipeline import send_groups_at_once

    module, _, path = place.partition(":")
    *classes, name = path.split(".")
    owner = importlib.import_module(module)
    owner = getattr(owner, classes[0]) if classes else owner
    hide_passwords()
    send_groups_at_once()
    assert hasattr(getattr(owner, name), "coord_wrapper")


@pytest.mark.parametrize("path", ["gone", "Gone.method"])
def test_a_missing_function_is_named(monkeypatch, path):
    monkeypatch.setitem(sys.modules, "library", types.ModuleType("library"))
    with pytest.raises(Misuse, match=rf"library\.{path.partition('.')[0]}, which"):
        wrap_once("library", path, print)


def test_the_integrations_use_no_other_private_name():
    listed, used = {name for line in PRIVATE for name in line.split()}, set[str]()
    for file in (each for folder in INTEGRATIONS for each in (ROOT / folder).rglob("*.py")):
        for node in ast.walk(ast.parse(file.read_text())):
            match node:
                case ast.Attribute(attr=name) | ast.alias(name=name) if re.match("_[a-z]", name):
                    used.add(name)
    files = [*(ROOT / "workers").rglob("*.py"), *(ROOT / "coord").rglob("*.py")]
    source = "\n".join(each.read_text() for each in files)
    own = {*re.findall(r"def (_\w+)", source), *re.findall(r"\b(_\w+)(?:,|: | = )", source)}
    assert used - listed - own == set()
