"""Polling finds the messages that an idle consumer of the same process has received."""

import random

import kombu
import pytest

import coord.celery.registration
from coord.celery.consumer import UNREAD_MAX
from tests.waiting import TIMEOUT_S

pytestmark = [pytest.mark.integration]

REPLIES = kombu.Queue("replies", routing_key="replies", auto_delete=True)


def publish(connection, body):
    connection.Producer().publish(body, routing_key=REPLIES.name)


@pytest.mark.parametrize("seed", range(3))
def test_polling_and_consuming_in_turns_see_one_queue(connection, space_url, seed):
    rng = random.Random(seed)
    expected = []
    consumed = []
    with (
        connection.Consumer([REPLIES], on_message=consumed.append, no_ack=True),
        kombu.Connection(space_url) as poller,
    ):
        queue = REPLIES(poller.default_channel)
        for number in range(80):
            action = rng.choice(("publish", "publish", "take", "look", "consume"))
            if action == "publish":
                publish(poller, number)
                expected.append(number)
            elif not expected:
                assert queue.get() is None
            elif action == "consume":
                connection.drain_events(timeout=TIMEOUT_S)
                assert consumed.pop().payload == expected.pop(0)
            elif action == "look":
                message = queue.get()
                assert message.payload == expected[0]
                message.requeue()
            else:
                no_ack = rng.random() < 0.5
                message = queue.get(no_ack=no_ack)
                assert message.payload == expected.pop(0)
                message.ack()


def test_polling_finds_more_messages_than_the_consumer_has_room_for(connection, space_url):
    bodies = list(range(UNREAD_MAX + 20))
    with connection.Consumer([REPLIES], no_ack=True), kombu.Connection(space_url) as poller:
        with coord.celery.together():
            for body in bodies:
                publish(poller, body)
        queue = REPLIES(poller.default_channel)
        assert [message.payload for message in iter(queue.get, None)] == bodies


def test_polling_leaves_the_messages_of_a_consumer_that_acknowledges(connection, space_url):
    consumed = []
    with (
        connection.Consumer([REPLIES], on_message=consumed.append),
        kombu.Connection(space_url) as poller,
    ):
        publish(poller, "first")
        connection.drain_events(timeout=TIMEOUT_S)
        assert REPLIES(poller.default_channel).get() is None
