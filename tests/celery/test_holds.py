"""No task starts while a copy or a restore holds its space."""

import socket
from collections.abc import Iterator
from typing import Any

import kombu
import pytest

import coord
import coord.celery.registration
from coord.backup.job_spaces import spaces_of
from coord.backup.prefix_copy import copy_prefix
from coord.celery.keys import Keys, space_prefix
from coord.errors import NotDone
from coord.testing.local import LocalCluster
from coord.testing.local_cluster import wait_for
from coord.workers.jobs.holds import RESTORE
from coord.workers.jobs.keys import KeyLayout

pytestmark = [pytest.mark.integration]

PATIENCE_S = 30
QUEUE = kombu.Queue("mail", routing_key="mail")


@pytest.fixture
def client(broker_url: str) -> Iterator[coord.Client]:
    with coord.connect(broker_url.replace("coord://", "tcp://")) as client:
        yield client


@pytest.fixture
def places(request: pytest.FixtureRequest) -> KeyLayout:
    return KeyLayout(space_prefix(request.node.name))


def saved(*keys: bytes) -> list[bytes]:
    cluster = LocalCluster()
    for key in keys:
        cluster.write(coord.ops.put(key))
    return list(cluster.store.snapshot())


def copy(client: coord.Client, places: KeyLayout) -> int:
    snapshot = saved(Keys(places.space).declared("other"))
    options = {"overwrite": False, "rewind": False, "dry_run": False, "is_same_cluster": True}
    return copy_prefix(snapshot, client, places.space, **options).written


def test_nothing_is_delivered_until_the_hold_ends(
    connection: Any, client: coord.Client, places: KeyLayout, caplog: pytest.LogCaptureFixture
) -> None:
    client.put(places.holds + RESTORE)
    connection.Producer().publish("waits", routing_key="mail", declare=[QUEUE])
    found: list[Any] = []
    with connection.Consumer([QUEUE], on_message=found.append):
        wait_for(lambda: "the space is held" in caplog.text, PATIENCE_S, lambda: caplog.text)
        with pytest.raises(socket.timeout):
            connection.drain_events(timeout=0.2)
        assert QUEUE(connection.default_channel).get() is None
        assert copy(client, places) == 1  # one that waits is not in the way
        client.delete(places.holds + RESTORE)
        connection.drain_events(timeout=PATIENCE_S)
    assert [each.payload for each in found] == ["waits"]


def test_a_copy_is_refused_beside_a_worker_even_if_its_keys_were_deleted(
    connection: Any, client: coord.Client, places: KeyLayout
) -> None:
    with connection.Consumer([QUEUE]):
        for _ in range(2):
            wait_for(lambda: client.get(places.workers, prefix=True).count > 0, PATIENCE_S, str)
            with pytest.raises(NotDone, match="stop all workers"):
                copy(client, places)
            client.delete(places.workers, prefix=True)


def test_a_copy_is_refused_beside_a_worker_that_does_not_register(
    client: coord.Client, places: KeyLayout
) -> None:
    client.put(Keys(places.space).mover + b"1")
    with pytest.raises(NotDone, match="mover/1"):
        copy(client, places)


def test_a_restore_finds_the_spaces_of_celery() -> None:
    plain, shop = Keys(space_prefix("")), Keys(space_prefix("a/shop"))
    snapshot = saved(plain.declared("mail"), shop.delayed + b"1", b"celery-notes/queue/a")
    assert spaces_of(snapshot).found == {b"coord/", plain.prefix, shop.prefix}


def test_a_real_worker_waits_and_then_runs_each_task(
    shop: Any, start: Any, client: coord.Client, places: KeyLayout
) -> None:
    client.put(places.holds + RESTORE)
    results = [shop.price.delay(2, 3), shop.price.apply_async((4, 5), countdown=0.1)]
    start("worker", "-P", "solo", "-l", "INFO", until="ready.")
    assert [each.state for each in results] == ["PENDING"] * 2
    client.delete(places.holds + RESTORE)
    assert [each.get(timeout=PATIENCE_S) for each in results] == [6, 20]
