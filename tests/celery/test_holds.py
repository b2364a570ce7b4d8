"""No task starts while a copy or a restore holds its space."""

import socket
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from typing import Any
from unittest.mock import Mock

import kombu
import pytest
from celery import Celery

import coord
import coord.celery.registration
from coord.backup.job_spaces import spaces_of
from coord.backup.prefix_copy import copy_prefix
from coord.celery.beat_entries import beat_queue, schedule_name
from coord.celery.keys import Keys, space_prefix
from coord.celery.scheduler import Scheduler
from coord.errors import NotDone
from coord.testing.local import LocalCluster
from coord.workers import Snooze, State
from coord.workers.blocking import JobStore, ScheduleStore
from coord.workers.jobs.fleet.holds import RESTORE
from coord.workers.jobs.keys import Places
from tests.violations import guaranteed
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.integration

QUEUE = kombu.Queue("mail", routing_key="mail")


@pytest.fixture
def client(broker_url: str) -> Iterator[coord.Client]:
    with coord.connect(broker_url.replace("coord://", "tcp://")) as client:
        yield client


@pytest.fixture
def places(request: pytest.FixtureRequest) -> Places:
    return Places(space_prefix(request.node.name))


def saved(*keys: bytes) -> list[bytes]:
    cluster = LocalCluster()
    for key in keys:
        cluster.write(coord.ops.put(key))
    return list(cluster.store.snapshot())


def copy(client: coord.Client, places: Places) -> int:
    snapshot = saved(Keys(places.space).declared("other"))
    options = {"overwrite": False, "rewind": False, "dry_run": False, "is_same_cluster": True}
    return copy_prefix(snapshot, client, places.space, **options).written


def test_nothing_is_delivered_until_the_hold_ends(
    connection: Any, client: coord.Client, places: Places, caplog: pytest.LogCaptureFixture
) -> None:
    client.put(places.holds + RESTORE)
    connection.Producer().publish("waits", routing_key="mail", declare=[QUEUE])
    found: list[Any] = []
    with connection.Consumer([QUEUE], on_message=found.append):
        until(lambda: "the space is held" in caplog.text, lambda: caplog.text)
        with pytest.raises(socket.timeout):
            connection.drain_events(timeout=0.2)
        assert QUEUE(connection.default_channel).get() is None
        assert copy(client, places) == 1  # one that waits is not in the way
        client.delete(places.holds + RESTORE)
        connection.drain_events(timeout=TIMEOUT_S)
    assert [each.payload for each in found] == ["waits"]


def test_a_copy_is_refused_while_a_worker_runs_even_if_its_keys_were_deleted(
    connection: Any, client: coord.Client, places: Places
) -> None:
    with connection.Consumer([QUEUE]):
        for _ in range(2):
            until(lambda: client.get(places.workers, prefix=True).count > 0)
            with pytest.raises(NotDone, match="stop all workers"):
                copy(client, places)
            client.delete(places.workers, prefix=True)


def test_a_restore_finds_the_spaces_of_celery() -> None:
    plain, shop = Keys(space_prefix("")), Keys(space_prefix("a/shop"))
    snapshot = saved(plain.declared("mail"), shop.delayed + b"1", b"celery-notes/queue/a")
    assert spaces_of(snapshot).found == {plain.prefix, shop.prefix}


def test_a_real_worker_waits_and_then_runs_each_task(
    shop: Any, start: Any, client: coord.Client, places: Places
) -> None:
    client.put(places.holds + RESTORE)
    results = [shop.price.delay(2, 3), shop.price.apply_async((4, 5), countdown=0.1)]
    start("worker", "-P", "solo", "-l", "INFO", until="ready.")
    assert [each.state for each in results] == ["PENDING"] * 2
    client.delete(places.holds + RESTORE)
    assert [each.get(timeout=TIMEOUT_S) for each in results] == [6, 20]


def test_doctor_shows_the_hold_and_the_step_that_ends_it(
    client: coord.Client, places: Places, broker_url: str
) -> None:
    def run(*words: str) -> str:
        command = [sys.executable, "-m", "coord.cli", *words, "--endpoints", broker_url[8:]]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout

    client.put(places.holds + RESTORE)
    release = f"backup release --space {places.space.decode()}"
    assert f"run `coord {release}`" in run("doctor")
    assert "released" in run(*release.split())
    assert release not in run("doctor")


# --- beat -----------------------------------------------------------------------------------


@pytest.fixture
def beat(space_url: str, client: coord.Client) -> Iterator[Callable[..., Scheduler]]:
    """Starts a beat that has one entry, "count", with an interval in seconds."""
    with Celery("beat", broker=space_url, set_as_current=False) as app, ExitStack() as stack:
        app.conf.result_expires = None  # or beat would add a schedule
        name = schedule_name(Scheduler(app, lazy=True).address, "count")
        stack.callback(ScheduleStore(client).forget, name)

        def start(every_s: float) -> Scheduler:
            app.conf.beat_schedule = {"count": {"task": "count", "schedule": every_s}}
            return stack.enter_context(closing(Scheduler(app)))

        yield start


def messages(client: coord.Client, places: Places) -> int:
    return client.get(Keys(places.space).ready("celery"), prefix=True).count


@pytest.mark.parametrize("is_restarted", [False, True])
@guaranteed()
def test_beat_sends_each_scheduled_time_of_a_hold_once_after_it(
    beat: Callable[..., Scheduler], client: coord.Client, places: Places, is_restarted: bool
) -> None:
    scheduler, schedules = beat(0.2), ScheduleStore(client)
    name, queue = schedule_name(scheduler.address, "count"), beat_queue(scheduler.address)
    until(lambda: messages(client, places) > 0)
    with pytest.raises(NotDone, match="stop all workers"):
        copy(client, places)
    if is_restarted:
        scheduler.close()
    hold = coord.ops.put(places.holds + RESTORE)
    client.txn(success=[coord.ops.delete(places.workers, prefix=True), hold])
    sent = messages(client, places)
    if is_restarted:
        scheduler = beat(0.2)

    until(lambda: JobStore(client).counts(queue)[State.READY] >= 5)
    # A job that the restart interrupted is ready again, although its message is among `sent`.
    until(lambda: schedules.find(name).state.firings >= sent + 5)
    scheduler.tick()
    assert copy(client, places) == 1  # one that waits is not in the way
    schedules.pause(name)
    assert messages(client, places) == sent

    client.delete(places.holds + RESTORE)
    unsent = (State.READY, State.LATER, State.RUNNING)
    until(lambda: not any(map(JobStore(client).counts(queue).get, unsent)))
    assert messages(client, places) == schedules.find(name).state.firings >= sent + 5


def test_beat_writes_its_entries_only_after_the_hold(
    beat: Callable[..., Scheduler], client: coord.Client, places: Places
) -> None:
    def names() -> list[bytes]:
        found = client.get(places.space, prefix=True).kvs
        return [kv.key.removeprefix(places.space) for kv in found]

    client.put(places.holds + RESTORE)
    beat(3600).tick()
    assert names() == [b"hold/restore"]
    client.delete(places.holds + RESTORE)
    until(lambda: b"beat/entry/count" in names(), lambda: str(names()))


def test_a_beat_that_has_not_noticed_the_hold_postpones_its_task(
    beat: Callable[..., Any], client: coord.Client, places: Places
) -> None:
    scheduler = beat(10**9)
    send = (scheduler._cluster, Mock(id="job"), "count", {"task": "count"})
    client.put(places.holds + RESTORE)
    with pytest.raises(Snooze):
        scheduler._send(*send)
    assert messages(client, places) == 0
    client.delete(places.holds + RESTORE)
    scheduler._send(*send)
    assert messages(client, places) == 1


def test_beat_ends_while_a_task_is_being_sent(
    beat: Callable[..., Scheduler], monkeypatch: pytest.MonkeyPatch
) -> None:
    began, closed, returned = threading.Event(), threading.Event(), threading.Event()

    def send(*_: object) -> None:
        began.set()
        closed.wait(TIMEOUT_S)
        returned.set()

    monkeypatch.setattr(Scheduler, "_send", send)
    scheduler = beat(0.2)
    assert began.wait(TIMEOUT_S)
    scheduler.close()
    assert not returned.is_set()
    closed.set()
