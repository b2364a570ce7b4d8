"""Kombu's transport on a real cluster, without Celery's workers."""

import asyncio
import socket
import subprocess
import sys
from datetime import UTC, datetime, timedelta
from typing import Any

import kombu
import pytest
from kombu.exceptions import ChannelError, EncodeError, OperationalError

import coord.celery.registration
from coord import aio
from coord.celery import large_values, together
from coord.celery.overview import celery_queues, celery_tasks
from coord.errors import ErrorCode, Misuse, Unavailable
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.integration]

assert coord.celery.registration.serializer

QUEUE = kombu.Queue("mail", routing_key="mail")


def send(connection: Any, *bodies: object, **options: Any) -> None:
    producer = connection.Producer()
    for body in bodies:
        producer.publish(body, routing_key="mail", declare=[QUEUE], **options)


def received(connection: Any, count: int, *, ack: bool = True) -> list[Any]:
    found: list[Any] = []
    with connection.Consumer([QUEUE], on_message=found.append):
        while len(found) < count:
            connection.drain_events(timeout=TIMEOUT_S)
        if ack:
            for message in found:
                message.ack()
    return found


def test_unacknowledged_messages_of_a_closed_connection_are_delivered_again(
    connection: Any, space_url: str
) -> None:
    send(connection, "first", "second")
    with kombu.Connection(space_url) as lost:
        (message,) = received(lost, 1, ack=False)[:1]
        assert message.payload == "first"
        assert not message.delivery_info["redelivered"]

    again = received(connection, 2)
    assert [each.payload for each in again] == ["first", "second"]
    assert again[0].delivery_info["redelivered"]


def test_an_acknowledged_message_is_deleted(connection: Any) -> None:
    send(connection, "only")
    received(connection, 1)
    with connection.Consumer([QUEUE]), pytest.raises(socket.timeout):
        connection.drain_events(timeout=0.1)
    assert QUEUE(connection.default_channel).queue_declare(passive=True).message_count == 0


def test_messages_are_delivered_by_priority(connection: Any) -> None:
    for priority in (0, 9, 5):
        send(connection, priority, priority=priority)
    assert [each.payload for each in received(connection, 3)] == [9, 5, 0]


@pytest.mark.parametrize("option", ["lowest_priority_first", "priority_steps"])
def test_messages_are_delivered_in_the_order_of_redis(space_url: str, option: str) -> None:
    with kombu.Connection(space_url, transport_options={option: [0, 5, 9]}) as connection:
        for priority in (5, 9, 0):
            send(connection, priority, priority=priority)
        assert [each.payload for each in received(connection, 3)] == [0, 5, 9]


def test_deleting_a_queue_only_if_empty_keeps_the_bindings_of_a_full_one(
    connection: Any,
) -> None:
    orders = kombu.Exchange("orders")
    queue = kombu.Queue("orders", orders, routing_key="new")(connection.default_channel)
    queue.declare()
    for count in (1, 2):
        connection.Producer().publish("order", exchange=orders, routing_key="new")
        queue.delete(if_empty=True)
        assert queue.queue_declare(passive=True).message_count == count
    queue.delete()
    connection.Producer().publish("order", exchange=orders, routing_key="new")
    with pytest.raises(ChannelError, match="NOT_FOUND"):
        queue.queue_declare(passive=True)


def test_threads_that_share_a_connection_open_one_session(connection: Any) -> None:
    transport = connection.default_channel.connection

    async def new_leases() -> int:
        client, broker = transport.cluster.client, transport.broker
        before = set((await client.leases()).leases)
        await asyncio.gather(broker.open_consumer(), broker.open_consumer())
        return len(set((await client.leases()).leases) - before)

    assert transport.cluster.run(new_leases()) == 1


def test_a_fanout_routes_to_all_queues_and_a_topic_to_those_that_match(connection: Any) -> None:
    news = kombu.Exchange("news", type="fanout")
    topics = kombu.Exchange("topics", type="topic")
    queues = [
        kombu.Queue("a", news),
        kombu.Queue("b", news),
        kombu.Queue("c", topics, routing_key="task.#"),
        kombu.Queue("d", topics, routing_key="worker.*"),
    ]
    producer = connection.Producer()
    for queue in queues:
        queue(connection.default_channel).declare()
    producer.publish("all", exchange=news)
    producer.publish("some", exchange=topics, routing_key="task.sent.now")
    sizes = [
        queue(connection.default_channel).queue_declare(passive=True).message_count
        for queue in queues
    ]
    assert sizes == [1, 1, 1, 0]


async def _listed(url: str, space: str) -> tuple[Any, Any]:
    async with aio.connect(url.removeprefix("coord://")) as client:
        return await celery_queues(client, space), await celery_tasks(client, "mail", space)


def test_a_delayed_task_waits_in_the_cluster(
    connection: Any, broker_url: str, request: pytest.FixtureRequest
) -> None:
    eta = (datetime.now(UTC) + timedelta(hours=1)).isoformat()
    send(connection, [[], {}, {}], headers={"id": "1", "task": "shop.price", "eta": eta})
    with connection.Consumer([QUEUE]), pytest.raises(socket.timeout):
        connection.drain_events(timeout=0.1)

    queues, tasks = asyncio.run(_listed(broker_url, request.node.name))
    assert [(each.name, each.ready, each.later) for each in queues] == [("mail", 0, 1)]
    assert [(each.name, each.where, each.eta) for each in tasks] == [("shop.price", "later", eta)]


def test_a_message_keeps_the_headers_of_a_trace(connection: Any) -> None:
    headers = {"traceparent": f"00-{'a' * 32}-{'b' * 16}-01", "baggage": "tenant=%C3%A4"}
    send(connection, "task", headers=headers)
    assert QUEUE(connection.default_channel).get(no_ack=True).headers == headers


def test_an_expired_message_is_deleted_but_an_expired_task_goes_to_a_worker(
    connection: Any,
) -> None:
    past = (datetime.now(UTC) - timedelta(hours=1)).isoformat()
    send(connection, "message", expiration=0.001)
    send(connection, "task", expiration=0.001, headers={"task": "shop.price", "expires": past})
    send(connection, "last")
    assert [each.payload for each in received(connection, 2)] == ["task", "last"]


def test_messages_sent_together_are_sent_at_the_end_or_not_at_all(connection: Any) -> None:
    size = QUEUE(connection.default_channel).queue_declare
    with pytest.raises(EncodeError), together():
        send(connection, "never", object())
    with together():
        send(connection, *range(600))
        assert size().message_count == 0
    assert size().message_count == 600
    assert [each.payload for each in received(connection, 600)] == list(range(600))


def large_keys(connection: Any) -> int:
    """Return how many parts of large messages the cluster has."""
    transport = connection.default_channel.connection
    prefix = transport.address.prefix + b"large/"
    found = transport.cluster.run(transport.cluster.client.get(prefix, prefix=True))
    return len(found.kvs)


def test_a_large_message_survives_its_reader_and_leaves_nothing(
    connection: Any, space_url: str
) -> None:
    body = "".join(map(str, range(500_000)))
    send(connection, body, "small")
    assert large_keys(connection) == 6
    with kombu.Connection(space_url) as lost:
        assert received(lost, 1, ack=False)[0].payload == body
    assert [each.payload for each in received(connection, 2)] == [body, "small"]
    connection.default_channel.connection.cluster.run(
        connection.default_channel.connection.broker.consumer.flush()
    )
    assert large_keys(connection) == 0


def test_a_purge_deletes_the_bodies_of_large_messages(connection: Any) -> None:
    large = "x" * (2 << 20)
    send(connection, large, "small", large)
    assert large_keys(connection)
    assert QUEUE(connection.default_channel).purge() == 3
    assert large_keys(connection) == 0


def test_messages_too_large_for_one_transaction_reach_all_queues(connection: Any) -> None:
    news = kombu.Exchange("news", type="fanout")
    queues = [kombu.Queue(name, news)(connection.default_channel) for name in "abc"]
    for queue in queues:
        queue.declare()
    connection.Producer().publish("x" * 900_000, exchange=news)
    for queue in queues:
        message = queue.get()
        assert len(message.payload) == 900_000
        message.ack()


def test_a_message_that_is_too_large_is_refused(
    connection: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(large_values, "LARGE_BYTES_MAX", 1 << 20)
    with pytest.raises(Misuse, match="the maximum is"):
        send(connection, "x" * (2 << 20))


def test_a_program_without_standard_input_can_disconnect(space_url: str) -> None:
    # Such is the beat process of `celery worker -B`.
    program = """
import os, sys, kombu
import coord.celery.registration
os.close(0)
with kombu.Connection(sys.argv[1]) as connection:
    connection.default_channel
"""
    subprocess.run([sys.executable, "-c", program, space_url], check=True, timeout=TIMEOUT_S)


def test_sending_to_a_cluster_that_does_not_answer_is_tried_once(
    connection: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    tries: list[object] = []

    async def publish(publications: object) -> None:
        tries.append(publications)
        raise Unavailable("no node answers", ErrorCode.TIMED_OUT)

    send(connection, "declares the queue")
    monkeypatch.setattr(connection.default_channel.connection.broker, "publish", publish)
    with pytest.raises(OperationalError, match="no node answers"):
        send(connection, "task", retry=True, retry_policy={"max_retries": 3, "interval_start": 0})
    assert len(tries) == 1


@pytest.mark.parametrize("choice", [None, False, True])
def test_a_purge_deletes_scheduled_messages_or_says_that_they_stay(
    space_url: str, caplog: pytest.LogCaptureFixture, choice: bool | None
) -> None:
    later = {"eta": "2999-01-01T00:00:00+00:00"}
    with kombu.Connection(space_url, transport_options={"purge_scheduled": choice}) as connection:
        publish = connection.Producer().publish
        publish("now", routing_key="mail")
        for body, queue in (("small", "mail"), ("x" * 1_500_000, "mail"), ("small", "other")):
            publish(body, routing_key=queue, headers=later)
        assert connection.default_channel.queue_purge("mail") == (3 if choice else 1)
        cluster, prefix = connection.transport.cluster, connection.transport.address.prefix
        keys = cluster.run(cluster.client.get(prefix, prefix=True, keys_only=True)).kvs
    assert len(keys) == (1 if choice else 3 + 3)  # the large body has three parts
    assert ("2 scheduled messages of queue 'mail' were not" in caplog.text) == (choice is None)
