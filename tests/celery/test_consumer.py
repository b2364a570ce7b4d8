"""Delivery of messages to a connection, on a store in this process."""

import asyncio
import time
from typing import Any, cast

from coord.celery.consumer import Consumer, DelayedMessages, Delivery
from coord.celery.keys import Keys
from coord.client.client import Client
from coord.errors import CoordError, ErrorCode, Refused, Unavailable
from coord.recipes.delay_queue import Mover
from coord.testing.local import LocalClient, LocalCluster, in_loop, settle

KEYS = Keys(b"celery/")


class _Compacted(LocalClient):
    """A client whose watch has fallen behind, and whose cluster does not answer reads."""

    def watch(self, *_: Any, **__: Any) -> Any:
        raise Refused("compacted", ErrorCode.COMPACTED)

    async def get(self, *_: Any, **__: Any) -> Any:
        raise Unavailable("no answer", ErrorCode.TIMED_OUT)


@in_loop
async def test_an_unreadable_cluster_after_a_compaction_is_reported() -> None:
    client: Any = _Compacted(LocalCluster())
    delivered: list[Delivery] = []
    errors: list[CoordError] = []
    session = await client.session()
    Consumer(client, KEYS, session, delivered.append, errors.append)
    await settle()
    assert [error.code for error in errors] == [ErrorCode.TIMED_OUT]


@in_loop
async def test_a_delayed_message_keeps_its_time_to_live_when_it_becomes_due() -> None:
    cluster = LocalCluster()
    client = cluster.client()
    lease = (await client.grant(ttl=60)).lease
    past = int(time.time() * 1000) - 1
    await client.put(KEYS.delayed_until(past, b"9", "a/b"), "task", lease=lease, sequence=True)
    queue = DelayedMessages(cast(Client, client), KEYS)
    async with client.session(ttl=1) as session:
        await _moved(queue, session)
    (moved,) = (await client.get(KEYS.ready("a/b") + b"9", prefix=True)).kvs
    assert moved.value == b"task"
    cluster.advance(by=60)
    assert (await client.get(b"celery/", prefix=True)).count == 0


async def _moved(queue: DelayedMessages, session: Any) -> None:
    """Let a mover run until nothing is due."""
    moving = asyncio.create_task(Mover(queue, session).run())
    await settle()
    moving.cancel()
    await asyncio.gather(moving, return_exceptions=True)
