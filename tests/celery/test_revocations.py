"""A revoked task stays revoked, whichever workers come and go."""

import time
from pathlib import Path

import msgspec
import pytest

import coord
from coord.celery import revocations
from coord.celery.address import address_of
from coord.celery.keys import Keys, quoted
from coord.celery.stored_message import StoredMessage, decode_message, encode_message
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.integration
GOLDEN = Path(__file__).parents[1] / "golden/celery-message-2.hex"


@pytest.fixture
def client(broker_url):
    with coord.connect(broker_url.replace("coord://", "tcp://")) as client:
        yield client


@pytest.fixture
def discarded(shop):
    """Return a function that takes the next task, and tells whether a worker would discard it."""
    from celery.worker import state

    found = []

    def take(_body, message):
        found.append(message.headers["id"] in state.revoked)
        message.ack()

    def next_one():
        with connection.Consumer([shop.app.amqp.queues["celery"]], callbacks=[take]) as consumer:
            consumer.qos(prefetch_count=1)
            connection.drain_events(timeout=TIMEOUT_S)
        assert not len(state.revoked)
        return found.pop()

    with shop.app.connection_for_read() as connection:
        yield next_one


def test_a_worker_that_has_never_heard_of_a_revocation_discards_the_task(shop, start, tmp_path):
    by_id = [shop.count_stock.apply_async(["by id"], countdown=wait) for wait in (0, 1)]
    stamped = shop.count_stock.s("by stamp")
    stamped.stamp(tenant=["a", "b"])
    revoked = [*by_id, stamped.apply_async()]
    shop.app.control.revoke([each.id for each in by_id])
    shop.app.control.revoke_by_stamped_headers({"tenant": "b"})
    other = shop.count_stock.apply_async(["kept"], countdown=1)
    start("worker", "-P", "solo", "--without-mingle", "-l", "INFO", until="ready.")
    assert other.get(timeout=TIMEOUT_S) == "kept"
    until(lambda: all(each.ready() for each in revoked))
    assert [each.state for each in revoked] == ["REVOKED"] * 3
    assert (tmp_path / "notes").read_text() == "counted kept\n"


def test_a_running_consumer_learns_of_the_first_revocation(shop, discarded):
    shop.price.delay(1, 1)
    assert not discarded()
    shop.app.control.revoke("x" * 5000)
    shop.price.apply_async((1, 1), task_id="x" * 5000, ignore_result=True)  # as a retry would
    assert discarded()


def test_an_id_can_be_used_again_later(shop, discarded, monkeypatch):
    shop.app.control.revoke("nightly")
    monkeypatch.setattr(revocations, "COVERS_MS", -1)
    shop.price.apply_async((1, 1), task_id="nightly")
    assert not discarded()


def test_the_later_tasks_of_a_canvas_count_as_sent_with_its_first(
    shop, start, client, space_url, tmp_path
):
    from celery import chord

    def step(name):
        return shop.count_stock.si(name).set(task_id=name)

    (step("a") | step("b") | step("of a chain")).delay()
    (step("c") | chord([step("d"), step("e")], step("body"))).delay()
    step("f").apply_async(link=step("callback"))
    # Just so long ago that it still covers what has been sent, but nothing that a worker sends.
    revoked_unix_ms = int(time.time() * 1000) - revocations.COVERS_MS
    names = ["of a chain", "body", "callback"]
    for name in names:
        key = Keys(address_of(space_url).prefix).revoked + b"task/" + quoted(name)
        client.put(key, str(revoked_unix_ms))
    start("worker", "-P", "prefork", "-c", "1", "--without-mingle", "-l", "INFO", until="ready.")
    results = [shop.app.AsyncResult(name) for name in names]
    until(lambda: all(each.ready() for each in results))
    assert [each.state for each in results] == ["REVOKED"] * 3
    assert sorted((tmp_path / "notes").read_text().split()[1::2]) == list("abcdef")


def test_a_revocation_for_some_workers_is_not_stored(shop, discarded):
    shop.app.control.revoke(shop.price.delay(1, 1).id, destination=["a@here"])
    assert not discarded()


def test_a_revocation_outlives_the_latest_task(shop, client, space_url):
    year_s = 365 * 86_400
    shop.price.apply_async((1, 1), countdown=60)
    shop.price.apply_async((1, 1), countdown=year_s, task_id="far").revoke()
    (kv,) = client.get(Keys(address_of(space_url).prefix).revoked + b"task/far").kvs
    assert year_s + 6 * 86_400 < client.time_to_live(kv.lease).remaining_ms / 1000 < 2 * year_s


def test_both_formats_of_a_message_are_read_by_both_versions():
    class Of050(msgspec.Struct, array_like=True):
        head: str
        body: bytes
        expires_unix_ms: int = 0
        large_body: bytes = b""

    stored, message = bytes.fromhex(GOLDEN.read_text()), StoredMessage("{}", b"body", 1, b"", 2)
    assert (encode_message(message), decode_message(stored)) == (stored, message)
    old = msgspec.msgpack.decode(stored, type=Of050)
    assert decode_message(msgspec.msgpack.encode(old)) == StoredMessage("{}", b"body", 1)
