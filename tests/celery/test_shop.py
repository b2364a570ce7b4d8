"""The sample application, with only two settings changed."""

import os
import signal
from collections.abc import Callable
from pathlib import Path
from subprocess import Popen
from typing import Any
from wsgiref.util import setup_testing_defaults

import pytest

from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.integration

Start = Callable[..., "Popen[bytes]"]


def test_the_application_runs_unchanged(shop: Any, start: Start, tmp_path: Path) -> None:
    start("worker", "-c", "2", "-l", "INFO", until="ready.")

    environ: dict[str, Any] = {}
    setup_testing_defaults(environ)
    answered: list[str] = []
    (order,) = shop.site(environ, lambda status, headers: answered.append(status))
    assert answered == ["202 Accepted"]
    assert shop.app.AsyncResult(order.decode()).get(timeout=TIMEOUT_S) == 800

    assert shop.charge.delay(2).get(timeout=TIMEOUT_S) == 2

    later = shop.price.apply_async((1, 2), countdown=3600)
    inspect = shop.app.control.inspect(timeout=10, limit=1)
    ((waiting,),) = inspect.scheduled().values()
    assert waiting["request"]["id"] == later.id
    assert inspect.stats()
    log = (tmp_path / "celery-0.log").read_text()
    assert log.count("while they run: shop.charge, shop.count_stock, shop.price, shop.total.") == 1
    # No worker has the delayed task in its memory.
    assert inspect.reserved() == {name: [] for name in inspect.ping()}


def test_the_task_of_a_killed_worker_runs_on_another(
    shop: Any, start: Start, tmp_path: Path
) -> None:
    notes = tmp_path / "notes"
    first = start("worker", "-n", "a@test", "-c", "1", "-l", "INFO", until="ready.")
    held = shop.hold.delay(str(notes))
    until(notes.exists, "the task does not start")

    os.killpg(first.pid, signal.SIGKILL)
    start("worker", "-n", "b@test", "-c", "1", "-l", "INFO", until="ready.")
    assert held.get(timeout=TIMEOUT_S) == "again"
