"""Tasks survive an outage. benchmarks/celery/celery_outages.py tries more random timings."""

import asyncio
import math
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from unittest.mock import AsyncMock, Mock

import pytest
from celery import Celery
from celery._state import _task_stack

from coord.celery import outage_retries
from coord.errors import ErrorCode, MaybeDone, Misuse, Unavailable
from tests.celery.canvases import ALL_TASKS, FIRST_TASKS, UNDISTURBED, Site, send_all
from tests.waiting import until


@pytest.mark.integration
@pytest.mark.timeout(400)
def test_canvases_end_as_usual_if_their_first_tasks_end_while_the_store_is_away(tmp_path):
    with ExitStack() as stack:
        site = Site(stack, tmp_path)
        (tmp_path / "gate").touch()
        results = send_all(site.app)
        site.start_worker("-P", "threads", "-c", str(FIRST_TASKS))
        until(lambda: len(site.runs()) == FIRST_TASKS, site.log)
        cluster = site.app.backend.cluster

        def is_acknowledged() -> bool:
            held = cluster.run(cluster.client.get(b"celery/held/", prefix=True)).kvs
            return not any(b"/celery/" in kv.key for kv in held)

        until(is_acknowledged, site.log)
        is_waiting, caller = threading.Event(), stack.enter_context(ThreadPoolExecutor(1))
        awaited = caller.submit(
            results["chord"].get, timeout=200, on_interval=lambda *_: is_waiting.set()
        )
        assert is_waiting.wait(60)
        with site.store_away():
            (tmp_path / "gate").unlink()
            threading.Event().wait(30)  # the outage
        assert site.outcomes(results) == UNDISTURBED, site.log()
        assert awaited.result() == UNDISTURBED["chord"]
        assert list(site.runs().values()) == [1] * ALL_TASKS
        assert "a task is waiting for the cluster" in site.log()


@pytest.mark.parametrize(("options", "wait_s"), [({}, math.inf), ({"outage_seconds": "5"}, 5)])
def test_only_the_task_of_a_worker_waits(options, wait_s):
    with Celery(set_as_current=False, broker_transport_options=options) as app:
        task = app.task(name="wait", shared=False, lazy=False)(outage_retries.patience_s)
        task.push_request(called_directly=False)
        with ExitStack() as stack:
            _task_stack.push(task)  # as a worker does
            stack.callback(_task_stack.pop)
            assert outage_retries.patience_s() == wait_s
        assert (task.apply().result, outage_retries.patience_s()) == (0, 0)
        with outage_retries.recording():
            assert outage_retries.patience_s() == 60


@pytest.mark.parametrize(("left_s", "wait_s"), [(-1, 0), (0.01, 0), (50, 50), (math.inf, math.inf)])
def test_the_rest_of_a_timeout_never_shortens_a_request(left_s, wait_s):
    with outage_retries.waiting(left_s):
        assert outage_retries.patience_s() == wait_s


@pytest.mark.parametrize("given", [-1, "soon", math.nan])
def test_a_wrong_limit_is_named(given):
    with pytest.raises(Misuse, match="outage_seconds"):
        outage_retries.outage_s({"outage_seconds": given})


def test_a_request_is_repeated_until_the_client_is_closed_or_the_time_is_over():
    def get(*answers, wait_s=math.inf):
        client = outage_retries.PatientClient(Mock(get=AsyncMock(side_effect=answers)))

        async def ask():
            return await client.get(b"key")

        return asyncio.run(outage_retries.patiently(ask(), wait_s))

    assert get(Unavailable(), MaybeDone(), "value") == "value"
    with pytest.raises(Unavailable, match="closed"):
        get(Unavailable("closed", ErrorCode.STOPPING), "value")
    with pytest.raises(Unavailable):
        get(Unavailable(), "value", wait_s=0.01)
