"""Canvases of all kinds, and a worker that runs them while its store goes away.

Each task leaves a line in the file `runs`. While the file `gate` exists, it waits after that.
"""

import os
import signal
import subprocess
import sys
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from celery import Celery, chain, chord, group

from coord.testing.local_cluster import free_base_port, started_cluster, stop, wait_for

ROOT = Path(__file__).parents[2]
PATIENCE_S = 90


def begin(task: Any) -> None:
    with open("runs", "a", encoding="utf-8") as runs:
        runs.write(f"{task.request.id}/{task.name}/{task.request.retries}\n")
    threading.Event().wait(float(os.environ.get("TASK_S", "0")))
    wait_for(lambda: not os.path.exists("gate"), 600, str)


def application(url: str | None) -> Celery:
    app = Celery("canvases", broker=url, backend=url, set_as_current=False)
    app.conf.task_acks_late = bool(os.environ.get("ACKS_LATE"))
    task = app.task(bind=True, shared=False, lazy=False)

    @task
    def add(self: Any, *terms: Any) -> int:
        begin(self)
        return sum(sum(each) if isinstance(each, list) else each for each in terms)

    @task
    def fail(self: Any) -> None:
        begin(self)
        raise ValueError("out of stock")

    @task
    def retry(self: Any) -> int:
        begin(self)
        if self.request.retries < 2:
            raise self.retry(countdown=0.1)
        return int(self.request.retries)

    @task
    def split(self: Any) -> Any:
        begin(self)
        return self.replace(group(add.s(1), add.s(2)))

    @task
    def note(self: Any, failed: str) -> str:
        begin(self)
        return "noted"

    vars(app).update(add=add, fail=fail, retry=retry, split=split, note=note)
    return app


def send_all(app: Any) -> dict[str, Any]:
    """Send one canvas of each kind, and return their results by kind."""
    add, fail = app.add, app.fail
    callback, errback = add.s(10), app.note.s()
    found = {"callback": callback.freeze(), "errback": errback.freeze()}
    add.apply_async((1,), link=callback)
    fail.apply_async(link_error=errback)
    canvases = {
        "task": add.s(1, 2),
        "failure": fail.s(),
        "retry": app.retry.s() | add.s(5),
        "replacement": app.split.s() | add.s(5),
        "chain": chain(add.s(1), add.s(2), add.s(3), app=app),
        "broken chain": fail.s() | add.s(1),
        "chord": chord([add.s(1), add.s(2)], add.s(), app=app),
        "broken chord": chord([add.s(1), fail.s()], add.s(), app=app),
        "chord in a chain": add.s(1) | group(add.s(2), add.s(3), app=app) | add.s(),
    }
    return found | {kind: canvas.delay() for kind, canvas in canvases.items()}


FIRST_TASKS = 13
"""How many tasks `send_all` sends at once."""
ALL_TASKS = 27
"""How many runs these lead to."""
UNDISTURBED = {
    "callback": 11, "errback": "noted", "task": 3, "failure": "ValueError", "retry": 7,
    "replacement": 8, "chain": 6, "broken chain": "ValueError", "chord": 3,
    "broken chord": "ChordError", "chord in a chain": 7,
}  # fmt: skip


class Site:
    """One member and one worker."""

    def __init__(self, stack: ExitStack, folder: Path) -> None:
        self.folder, self._stack, self._port = folder, stack, free_base_port(1)
        self._store = stack.enter_context(ExitStack())
        self._start_store()
        self._url = "coord://" + self._cluster.endpoints.replace("tcp://", "")
        self.app = stack.enter_context(application(self._url))
        (folder / "runs").touch()

    def start_worker(self, *options: str, **environment: str) -> None:
        command = [sys.executable, "-m", "celery", "-A", __name__, "worker", *options]
        path = os.pathsep.join((str(ROOT), str(Path(__file__).parent)))
        with (self.folder / "log").open("ab") as log:
            worker = subprocess.Popen(
                command,
                cwd=self.folder,
                env=os.environ | environment | {"CANVASES_URL": self._url, "PYTHONPATH": path},
                stdout=log,
                stderr=log,
            )
        self._stack.callback(stop, worker)

    def runs(self) -> Counter[str]:
        return Counter((self.folder / "runs").read_text().split())

    def log(self) -> str:
        return (self.folder / "log").read_text()

    @contextmanager
    def store_away(self, *, is_frozen: bool = False) -> Iterator[None]:
        """Kill the member, or stop it where it is, and bring it back after the block."""
        pid = self._cluster.state["nodes"][0]["pid"]
        os.kill(pid, signal.SIGSTOP if is_frozen else signal.SIGKILL)
        try:
            yield
        finally:
            if is_frozen:
                os.kill(pid, signal.SIGCONT)
            else:
                self._store.close()
                self._start_store()

    def outcomes(self, results: dict[str, Any]) -> dict[str, object]:
        """Wait for results; return each value, or the class of each error."""
        found: dict[str, object] = {}
        for kind, result in results.items():
            value = self.app.AsyncResult(result.id).get(timeout=PATIENCE_S, propagate=False)
            found[kind] = type(value).__name__ if isinstance(value, Exception) else value
        return found

    def _start_store(self) -> None:
        cluster = started_cluster(self.folder, nodes=1, base_port=self._port)
        self._cluster = self._store.enter_context(cluster)


if os.environ.get("CANVASES_URL"):
    app = application(os.environ["CANVASES_URL"])
    app.set_default()
