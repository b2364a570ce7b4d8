"""Celery goes on when the cluster has lost the leases that it uses, as after a restore."""

from collections.abc import Callable, Iterator
from contextlib import closing
from typing import Any
from unittest.mock import Mock

import pytest
from celery import Celery
from celery.app.task import Context

from coord.celery.scheduler import Scheduler
from coord.recipes.parts.expiry import ExpiryLeases
from tests.violations import guaranteed

pytestmark = pytest.mark.integration


@pytest.fixture
def app(space_url: str) -> Iterator[Celery]:
    with Celery("lost", broker=space_url, backend=space_url) as app:
        yield app


@pytest.fixture
def lose_leases(app: Celery, monkeypatch: pytest.MonkeyPatch) -> Callable[[], None]:
    used, lease_for = set[int](), ExpiryLeases.lease_for

    async def recording(*args: Any) -> int:
        used.add(lease := await lease_for(*args))
        return lease

    def lose() -> None:
        assert used
        while used:
            app.backend.cluster.run(app.backend.cluster.client.revoke(used.pop()))

    monkeypatch.setattr(ExpiryLeases, "lease_for", recording)
    return lose


def waiting(app: Celery) -> int:
    with app.connection_for_write() as connection:
        return int(connection.default_channel.queue_declare("celery").message_count)


@guaranteed()
def test_beat_sends_each_due_task_once(app, lose_leases):
    app.conf.result_expires = None  # or beat would add a schedule
    with closing(Scheduler(app)) as beat:

        def send(job: str) -> None:
            assert beat._cluster is not None
            beat._send(beat._cluster, Mock(id=job), "count", {"task": "count"})

        send("first")
        lose_leases()
        send("second")
        send("second")
    assert waiting(app) == 2


@pytest.mark.parametrize("result", [1, "x" * 1_500_000], ids=["small", "large"])
def test_a_chord_sends_its_body(app, lose_leases, result):
    def run(group: str) -> None:
        app.backend.set_chord_size(group, 1)
        request = Context(id="a", group=group, group_index=0, chord=app.signature("body", app=app))
        app.backend.on_chord_part_return(request, "SUCCESS", result)

    run("first")
    lose_leases()
    run("second")
    assert waiting(app) == 2


def test_a_large_result_is_stored(app, lose_leases):
    large = "x" * 1_500_000
    app.backend.mark_as_done("first", large)
    lose_leases()
    app.backend.mark_as_done("second", large)
    assert app.AsyncResult("second").get(timeout=30) == large
