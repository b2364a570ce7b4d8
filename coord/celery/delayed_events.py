"""Shows delayed tasks to monitors such as Flower, by sending the event `task-sent` for them.

The worker that later runs a task sends `task-received`. Monitors count that event, so it is not
sent here a second time.
"""

import asyncio
import json
import logging
import time
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

import msgspec

from coord.celery.delayed_tasks import Share, find_delayed, share_of
from coord.celery.keys import Keys
from coord.celery.stored_message import decode_message
from coord.client.concurrency.tasks import first_of
from coord.client.retrying import keep_running
from coord.errors import CoordError
from coord.protocol.model import KeyValue
from coord.recipes.mirror import Mirror
from coord.recipes.parts.interfaces import UntilCompacted, next_batch

PERIOD_S = 0.5
SENDING_S_MAX = 0.1
"""How often the worker sends these events, and for how long each time."""
UNSENT_MAX = 10_000
_HEADERS = ("root_id", "parent_id", "retries", "eta", "expires")

log = logging.getLogger("coord.celery")


class DelayedEvents:
    """Runs on the timer of a Celery worker's consumer, until that consumer's connection is closed.

    The workers divide the queues among themselves, so that they do not all report the same task.
    The queues of one worker are its "share".

    It watches the cluster only while the worker sends task events.
    """

    def __init__(self, worker: Any, group: str) -> None:
        self._worker = worker
        self._group = group
        self._transport = worker.task_consumer.channel.connection
        self._cluster = self._transport.cluster
        self._keys = Keys(self._transport.address.prefix)
        self._unsent: deque[tuple[int, dict[str, Any]]] = deque(maxlen=UNSENT_MAX)
        """The due time and the event of each task."""
        self._share = Share()
        self._revision = 0
        """The tasks of `_share` up to this revision were found."""
        self._is_enabled = False
        self._following: asyncio.Task[None] | None = None
        self._timer_entry = worker.timer.call_repeatedly(PERIOD_S, self._send)

    def _send(self) -> None:
        if not self._cluster.is_usable:
            self._timer_entry.cancel()
            return
        events = self._worker.event_dispatcher
        is_enabled = bool(events and events.enabled and "task" in (events.groups or ["task"]))
        consumer = self._transport.broker.consumer
        if is_enabled != self._is_enabled and consumer is not None:
            self._is_enabled = is_enabled
            self._cluster.call_soon(self._switch, is_enabled, consumer.lease)
        end_s = time.monotonic() + SENDING_S_MAX
        while is_enabled and self._unsent and time.monotonic() < end_s:
            due_unix_ms, event = self._unsent.popleft()
            task = self._worker.app.tasks.get(event["name"])
            if due_unix_ms > time.time() * 1000 and (task is None or task.send_events):
                events.send("task-sent", **event)

    # --- on the client's thread -------------------------------------------------------------

    def _switch(self, is_enabled: bool, lease: int) -> None:
        if is_enabled:
            self._share = Share()
            self._following = asyncio.create_task(self._follow(lease), name="celery delayed events")
        elif self._following is not None:
            self._following.cancel()

    async def _follow(self, lease: int) -> None:
        def warn(error: CoordError) -> None:
            log.warning("cannot watch delayed tasks for monitors; retrying: %s", error)

        with suppress(CoordError):  # the client was closed
            await keep_running(lambda: self._follow_shares(lease), warn, on=CoordError)

    async def _follow_shares(self, lease: int) -> None:
        async with Mirror(self._cluster.client, self._keys.all_listers) as listers:

            def share() -> Share:
                return share_of(listers.keys.values(), self._keys, self._group, lease)

            async def until_changed(old: Share) -> None:
                while share() == old:
                    await listers.change()

            while True:
                current = share()
                if current.own:
                    await first_of(until_changed(current), self._follow_tasks(current))
                else:
                    self._share = current
                    await until_changed(current)

    async def _follow_tasks(self, share: Share) -> None:
        """Find the tasks of a share that are new to it, and those that arrive later."""
        client = self._cluster.client
        keys = self._keys
        with UntilCompacted():
            async with client.watch(keys.delayed, prefix=True, no_delete=True) as watch:
                start = watch.revision
                self._add(
                    kv
                    for kv in (await find_delayed(client, keys, share)).kvs
                    if self._is_new(kv) and kv.create_revision <= start
                )
                self._share = share
                self._revision = start
                while True:
                    batch = await next_batch(watch)
                    kvs = (event.kv for event in batch.events)
                    self._add(kv for kv in kvs if keys.delayed_queue(kv.key) in share)
                    self._revision = batch.revision

    def _is_new(self, kv: KeyValue) -> bool:
        was_in_share = self._keys.delayed_queue(kv.key) in self._share
        return kv.create_revision > self._revision or not was_in_share

    def _add(self, kvs: Iterable[KeyValue]) -> None:
        for kv in kvs:
            if event := _event(kv.value, self._keys.delayed_queue(kv.key)):
                self._unsent.append((self._keys.delayed_due_unix_ms(kv.key), event))


def _event(value: bytes, queue: str) -> dict[str, Any] | None:
    """Return the fields of `task-sent`; None for a retry, which monitors already show as such."""
    try:
        head = json.loads(decode_message(value).head)
    except msgspec.DecodeError, ValueError:
        return None  # the worker that receives the message reports this
    headers = head.get("headers") or {}
    if not (headers.get("id") and headers.get("task")) or headers.get("retries"):
        return None
    route = (head.get("properties") or {}).get("delivery_info") or {}
    return {
        "uuid": headers["id"],
        "name": headers.get("shadow") or headers["task"],
        "args": headers.get("argsrepr"),
        "kwargs": headers.get("kwargsrepr"),
        "queue": queue,
        "exchange": route.get("exchange"),
        "routing_key": route.get("routing_key"),
        **{name: headers.get(name) for name in _HEADERS},
    }
