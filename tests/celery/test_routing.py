"""What an application declares and sets is either done or refused by name."""

import time
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from kombu import Connection, Exchange, Queue

from coord.celery import together, unsupported
from coord.celery.batch import collecting
from coord.celery.pipeline import Pipeline
from coord.errors import ErrorCode, MaybeDone, Misuse, Unavailable
from tests.violations import guaranteed
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.integration]

NEWS = Exchange("news", "fanout")


def declared(connection: Any, *args: Any, **options: Any) -> Any:
    queue = Queue(*args, **options)(connection.default_channel)
    queue.declare()
    return queue


def emptied(queue: Any) -> list[Any]:
    return [message.payload for message in iter(lambda: queue.get(no_ack=True), None)]


def size(queue: Any) -> Any:
    return queue.queue_declare(passive=True).message_count


@pytest.mark.parametrize(
    ("options", "word"),
    [
        ({"exchange": Exchange("e", "headers")}, "headers"),
        ({"exchange": Exchange("e", "x-delayed-message")}, "x-delayed-message"),
        ({"exchange": Exchange("e", "x-consistent-hash")}, "x-consistent-hash"),
        ({"exchange": Exchange("e", arguments={"alternate-exchange": "f"})}, "alternate-exchange"),
        ({"queue_arguments": {"x-dead-letter-exchange": "mail"}}, "x-dead-letter-exchange"),
        ({"queue_arguments": {"x-dead-letter-exchange": ""}}, "x-dead-letter-exchange"),
        ({"queue_arguments": {"x-single-active-consumer": True}}, "x-single-active-consumer"),
        ({"queue_arguments": {"x-queue-type": "stream"}}, "stream"),
        ({"max_length": 0}, "x-max-length"),
    ],
)
def test_routing_that_would_not_deliver_as_declared_is_rejected(
    connection: Any, options: dict[str, Any], word: str
) -> None:
    with pytest.raises(Misuse, match=word):
        connection.Producer().publish("letter", declare=[Queue("mail", **options)], retry=True)


def test_nothing_is_sent_to_a_stored_exchange_of_an_unsupported_type(connection: Any) -> None:
    transport = connection.connection
    transport.cluster.run(transport.broker.exchanges.declare("documents", "headers"))
    with pytest.raises(Misuse, match="headers"):
        connection.Producer().publish("file", exchange="documents")


def test_settings_that_lose_no_message_are_named_once(
    space_url: str, caplog: pytest.LogCaptureFixture
) -> None:
    unsupported._warn_once.cache_clear()
    with Connection(space_url, transport_options={"queue_order_strategy": "sorted"}) as connection:
        for name in "ab":
            declared(connection, name, expires=60, queue_arguments={"x-queue-type": "quorum"})
    assert [caplog.text.count(word) for word in ("queue_order_strategy", "x-expires")] == [1, 1]


def test_a_key_prefix_of_redis_needs_a_space(broker_url: str, space_url: str) -> None:
    options = {"global_keyprefix": "shop"}
    with pytest.raises(Misuse, match="global_keyprefix"):
        Connection(broker_url, transport_options=options).connect()
    with Connection(space_url, transport_options=options) as connection:
        connection.connect()


@pytest.mark.parametrize(
    ("name", "advice"), [("stop_at_lease_end", "remove it"), ("lease_second", "'lease_seconds'")]
)
def test_an_unknown_transport_option_is_refused(space_url: str, name: str, advice: str) -> None:
    with pytest.raises(Misuse, match=f"'{name}'.*{advice}"):
        Connection(space_url, transport_options={name: 1}).connect()


def test_the_options_of_other_brokers_are_accepted() -> None:
    redis = pytest.importorskip("kombu.transport.redis")
    names = (*redis.SentinelChannel.from_transport_options, "confirm_publish", "max_retries")
    unsupported.check_options(dict.fromkeys(names, "round_robin"), "space")


def test_unroutable_messages_go_to_the_deadletter_queue(space_url: str) -> None:
    with Connection(space_url, transport_options={"deadletter_queue": "lost"}) as connection:
        orders, events = Exchange("orders"), Exchange("events", "topic")
        new = declared(connection, "new", orders, "new")
        for exchange, key in ((orders, "new"), (orders, "nobody"), (events, "event")):
            connection.Producer(exchange=exchange).publish(key, routing_key=key)
        connection.Producer(exchange=events).publish("beat", delivery_mode="transient")
        lost = Queue("lost")(connection.default_channel)
        assert (size(lost), emptied(lost), emptied(new)) == (2, ["nobody", "event"], ["new"])


def test_priorities_may_be_text_and_above_nine(connection: Any) -> None:
    queue = declared(connection, "mail", max_priority=255)
    priorities = ["high", 1, 5.0, "9", 10, 17, 255]
    for priority in priorities:
        connection.Producer().publish(priority, routing_key="mail", priority=priority)
    assert emptied(queue) == priorities[::-1]


@pytest.mark.parametrize("ttl", [{"message_ttl": 60}, {"queue_arguments": {"x-message-ttl": 6e4}}])
def test_the_time_to_live_of_a_queue_holds_whoever_sends(
    connection: Any, space_url: str, ttl: dict[str, Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    queue = declared(connection, "mail", NEWS, **ttl)
    connection.Producer().publish("returned", routing_key="mail")
    queue.get().requeue()
    with Connection(space_url) as other:
        other.Producer().publish("by name", routing_key="mail")
        other.Producer().publish("by exchange", exchange=NEWS, expiration=3600)
    assert size(queue) == 3
    clock = time.time
    monkeypatch.setattr(time, "time", lambda: clock() + 61)
    assert emptied(queue) == []


def test_a_delayed_task_outlives_the_time_to_live_of_its_queue(
    connection: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    queue = declared(connection, "mail", message_ttl=60)
    eta = (datetime.now(UTC) + timedelta(hours=1)).isoformat()
    for priority in (9, 10, 200):
        connection.Producer().publish(priority, "mail", priority=priority, headers={"eta": eta})
    clock = time.time
    monkeypatch.setattr(time, "time", lambda: clock() + 3601)
    monkeypatch.setattr(time, "time_ns", lambda: int(time.time() * 1e9))
    with connection.SimpleQueue(queue, no_ack=True) as mail:
        assert [mail.get(timeout=TIMEOUT_S).payload for _ in range(3)] == [200, 10, 9]


def test_copies_of_a_message_are_acknowledged_apart_or_together(connection: Any) -> None:
    queues = [declared(connection, name, NEWS) for name in "abc"]
    connection.Producer().publish("all", exchange=NEWS)
    messages = [queue.get() for queue in queues]
    messages[1].ack(multiple=True)
    connection.default_channel.basic_recover(requeue=True)
    assert list(map(size, queues)) == [0, 0, 1]


@guaranteed()
def test_no_task_of_a_group_is_lost_because_bindings_have_changed(connection: Any) -> None:
    first = declared(connection, "first", NEWS)
    producer, pipeline = connection.Producer(), Pipeline()
    producer.publish("before", exchange=NEWS)
    second = declared(connection, "second", NEWS)
    with collecting(pipeline):
        for number in range(50):
            producer.publish(number, exchange=NEWS)
    pipeline.wait()
    assert (size(first), size(second)) == (51, 50)


@pytest.mark.parametrize(("queues", "messages", "size_bytes"), [(12, 256, 10), (40, 1, 50_000)])
def test_more_copies_than_fit_into_a_transaction_all_arrive(
    connection: Any, queues: int, messages: int, size_bytes: int
) -> None:
    bound = [declared(connection, str(number), NEWS) for number in range(queues)]
    with together():
        for _ in range(messages):
            connection.Producer().publish("x" * size_bytes, exchange=NEWS)
    assert list(map(size, bound)) == [messages] * queues


def test_a_failure_after_the_first_copies_says_that_some_were_sent(
    connection: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    for number in range(12):
        declared(connection, str(number), NEWS)
    connection.Producer().publish("reads the bindings", exchange=NEWS)
    client = connection.connection.cluster.client
    txn = client.txn

    async def only_the_first(compare: Any, *branches: Any) -> Any:
        if not compare:
            raise Unavailable("no node answers", ErrorCode.TIMED_OUT)
        return await txn(compare, *branches)

    monkeypatch.setattr(client, "txn", only_the_first)
    with pytest.raises(MaybeDone, match="only some"):
        connection.Producer().publish("x" * 60_000, exchange=NEWS)
