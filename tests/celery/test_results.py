"""The result backend together with the transport, without Celery's workers."""

import asyncio
import os
from collections.abc import Iterator
from typing import Any

import kombu
import pytest
from celery import Celery, chord, group
from celery.app.task import Context
from kombu.exceptions import EncodeError, OperationalError

from coord.celery import large_values
from coord.errors import ErrorCode, Unavailable
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.integration]

QUEUE = kombu.Queue("mail", routing_key="mail")


@pytest.fixture
def app(space_url: str) -> Iterator[Celery]:
    with Celery("results", broker=space_url, backend=space_url) as app:
        yield app


def left_after_success(app: Celery, url: str, **request: object) -> int:
    """Store the success of a task without an acknowledgement; return how many messages are left."""
    with kombu.Connection(url) as caller:
        caller.Producer().publish([1, 2], routing_key="mail", declare=[QUEUE])
        with kombu.Connection(url) as worker:
            taken: list[Any] = []
            with worker.Consumer([QUEUE], on_message=taken.append):
                worker.drain_events(timeout=TIMEOUT_S)
                context = Context(properties=taken[0].properties, **request)
                app.backend.mark_as_done("task", 3, context)
        assert app.AsyncResult("task").get(timeout=TIMEOUT_S) == 3
        counted: int = QUEUE(caller.default_channel).queue_declare(passive=True).message_count
        return counted


def test_the_success_of_a_task_deletes_its_message(app: Celery, space_url: str) -> None:
    assert left_after_success(app, space_url) == 0


def test_a_message_of_another_broker_is_not_deleted(app: Celery, space_url: str) -> None:
    assert left_after_success(app, f"{space_url}-other") == 1


def test_a_message_is_kept_until_the_chord_has_counted_its_task(
    app: Celery, space_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def die(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(app.backend, "on_chord_part_return", die)
    with pytest.raises(KeyboardInterrupt):
        left_after_success(app, space_url, chord=app.signature("total"), group="g")
    with kombu.Connection(space_url) as caller:
        assert QUEUE(caller.default_channel).queue_declare(passive=True).message_count == 1


def test_the_tasks_of_a_chord_are_sent_while_their_generator_runs(
    shop: Any, space_url: str
) -> None:
    sent: list[int] = []

    with kombu.Connection(space_url) as connection:
        tasks = kombu.Queue("celery")(connection.default_channel)

        def head() -> Iterator[Any]:
            for pieces in range(5):
                sent.append(tasks.queue_declare().message_count)
                yield shop.price.s(1, pieces)

        chord(head(), shop.total.s()).delay()
        assert sent[-1] > 0
        assert tasks.queue_declare(passive=True).message_count == 5


def test_a_result_is_stored_after_an_outage(app: Celery, monkeypatch: pytest.MonkeyPatch) -> None:
    backend: Any = app.backend
    client = backend.cluster._blocking._client
    write, outages = client.txn, [ErrorCode.TIMED_OUT, ErrorCode.TIMED_OUT]

    async def written(*args: Any, **kwargs: Any) -> Any:
        if outages:
            raise Unavailable("no node answers", outages.pop())
        return await write(*args, **kwargs)

    monkeypatch.setattr(client, "txn", written)
    backend.mark_as_done("task", 3)
    assert not outages
    assert app.AsyncResult("task").get(timeout=TIMEOUT_S) == 3


@pytest.mark.parametrize("state", ["SUCCESS", "FAILURE"])
def test_a_task_does_not_wait_until_its_start_is_stored(
    app: Celery, monkeypatch: pytest.MonkeyPatch, state: str
) -> None:
    backend: Any = app.backend
    client = backend.store.client
    txn, is_stored = client.txn, asyncio.Event()

    async def delayed(*args: Any, **kwargs: Any) -> Any:
        monkeypatch.setattr(client, "txn", txn)
        await is_stored.wait()
        return await txn(*args, **kwargs)

    monkeypatch.setattr(client, "txn", delayed)
    start = {"pid": os.getpid(), "hostname": "a@test"}  # as `task_track_started` stores it
    backend.store_result("task", start, "STARTED", request=Context(hostname="a@test"))
    if state == "SUCCESS":
        backend.mark_as_done("task", 3)
        backend.cluster.call_soon(is_stored.set)
    else:
        backend.cluster.call_soon(is_stored.set)
        backend.mark_as_failure("task", ValueError("no"))
    for _ in range(2):
        assert backend.get_task_meta("task", cache=False)["status"] == state


@pytest.mark.parametrize("state", ["STARTED", "PROGRESS", "PENDING"])
def test_a_report_is_stored_when_update_state_returns(app: Celery, state: str) -> None:
    request = Context(hostname="a@test")
    start = {"pid": os.getpid(), "hostname": "a@test"}
    caller = type(app.backend)(app, url=app.backend.url)
    for step in range(5):
        for _ in range(2):
            app.backend.store_result("task", start, "STARTED", request=request)
        app.backend.store_result("task", {"step": step}, state, request=request)
        meta = caller.get_task_meta("task", cache=False)
        assert (meta["status"], meta["result"]) == (state, {"step": step})


def test_a_large_result_is_kept_until_it_is_forgotten(app: Celery) -> None:
    waiting = app.AsyncResult("large")
    app.backend.store_result("large", "x" * 3_000_000, "PROGRESS")
    app.backend.mark_as_done("large", "y" * 3_000_000)
    assert waiting.get(timeout=TIMEOUT_S) == "y" * 3_000_000

    def stored() -> int:
        backend: Any = app.backend
        prefix = backend.address.prefix
        found = backend.cluster.run(backend.cluster.client.get(prefix, prefix=True))
        return len(found.kvs)

    assert stored() == 1 + 6  # the result and its parts; none of the older state
    waiting.forget()
    assert stored() == 0


def test_a_failure_with_too_large_arguments_still_ends_the_wait(
    app: Celery, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(large_values, "LARGE_BYTES_MAX", 1 << 20)
    app.conf.result_extended = True
    request = Context(id="wide", args=["x" * (2 << 20)], kwargs={}, errbacks=None, chain=None)
    with pytest.raises(EncodeError) as refused:
        app.backend.mark_as_done("wide", 1, request)
    app.backend.mark_as_failure("wide", refused.value, request=request)
    with pytest.raises(EncodeError, match="the maximum is"):
        app.AsyncResult("wide").get(timeout=TIMEOUT_S)


def broker_of(shop: Any) -> Any:
    """Return the broker through which the application sends its next task."""
    with shop.app.producer_or_acquire() as producer:
        return producer.channel.connection.broker


def test_the_tasks_of_a_group_are_sent_at_the_same_time(
    shop: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    broker = broker_of(shop)
    publish, started, all_started = broker.publish, [0], asyncio.Event()

    async def published(publications: Any) -> Any:
        started[0] += 1
        if started[0] == 5:
            all_started.set()
        await all_started.wait()
        return await publish(publications)

    monkeypatch.setattr(broker, "publish", published)
    group(shop.price.s(1, pieces) for pieces in range(5)).delay()
    with shop.app.connection_or_acquire() as connection:
        tasks = kombu.Queue("celery")(connection.default_channel)
        assert tasks.queue_declare(passive=True).message_count == 5


def test_a_group_reports_a_task_that_was_not_sent(
    shop: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def publish(publications: Any) -> Any:
        raise Unavailable("no node answers", ErrorCode.TIMED_OUT)

    monkeypatch.setattr(broker_of(shop), "publish", publish)
    with pytest.raises(OperationalError, match="no node answers"):
        group(shop.price.s(1, pieces) for pieces in range(5)).delay()
