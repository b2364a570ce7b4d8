"""Adds the delayed tasks in the cluster to a worker's answers to `scheduled` and `query_task`."""

import asyncio
import json
import logging
import sys
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any

import msgspec
from kombu.exceptions import KombuError

from coord.celery.channel import Channel, decoded
from coord.celery.delayed_tasks import DelayedTasks, find_delayed, share_of
from coord.celery.keys import Keys
from coord.celery.prefix_reads import read_prefix
from coord.celery.stored_message import decode_message
from coord.protocol.model import KeyValue

PRIORITY = 6  # what Celery shows for tasks in a worker's memory
FLUSH_S = 2.0
CUT_ID = "coord-list-cut"
CUT_NAME = "(this list is cut: more delayed tasks wait; see `coord celery tasks`)"

log = logging.getLogger("coord.celery")


def extend_commands(control: Any) -> None:
    """Replace the two commands in Celery's module `celery.worker.control`."""
    own_scheduled: Callable[..., list[Any]] = control.scheduled
    own_query_task: Callable[..., dict[str, Any]] = control.query_task

    def scheduled(state: Any, **kwargs: Any) -> list[Any]:
        """List of currently scheduled ETA/countdown tasks."""
        delayed = _find(state)
        listed = [*own_scheduled(state, **kwargs), *_describe(state, delayed.kvs)]
        return [*listed, _cut_entry(state, listed)] if delayed.is_cut else listed

    def query_task(state: Any, ids: Any, **kwargs: Any) -> dict[str, Any]:
        """Query for task information by id."""
        found = own_query_task(state, ids, **kwargs)
        wanted = set(ids if isinstance(ids, list | tuple) else [ids]) - found.keys() - {None}
        if not wanted:
            return found
        delayed = _find(state, [json.dumps(task_id).encode() for task_id in wanted])
        for entry in _describe(state, delayed.kvs):
            if (task_id := entry["request"]["id"]) in wanted:  # not one that only mentions the ID
                found.setdefault(task_id, ("scheduled", entry["request"]))
        if delayed.is_cut and not wanted <= found.keys():
            found[CUT_ID] = ("scheduled", _cut_entry(state, ())["request"])
        return found

    control.inspect_command(alias="dump_schedule")(scheduled)
    control.inspect_command(variadic="ids", signature="[id1 [id2 [... [idN]]]]")(query_task)


def _find(state: Any, containing: Sequence[bytes] | None = None) -> DelayedTasks:
    channel = getattr(state.consumer.task_consumer, "channel", None)
    if not isinstance(channel, Channel) or (group := channel.lister_group) is None:
        return DelayedTasks()
    transport = channel.connection
    client = transport.cluster.client
    keys = Keys(transport.address.prefix)

    async def find() -> DelayedTasks:
        if (consumer := transport.broker.consumer) is None:
            return DelayedTasks()
        with suppress(TimeoutError):  # the next read reports an outage
            await asyncio.wait_for(consumer.flush(), FLUSH_S)  # it may be registering
        share = share_of(await read_prefix(client, keys.all_listers), keys, group, consumer.lease)
        return await find_delayed(client, keys, share, containing)

    delayed: DelayedTasks = transport.cluster.run(find())
    return delayed


def _describe(state: Any, kvs: Sequence[KeyValue]) -> Iterator[dict[str, Any]]:
    for kv in kvs:
        try:
            yield _description(state, kv)
        except (KeyError, ValueError, TypeError, msgspec.DecodeError) as error:
            log.warning("a delayed task cannot be listed: %r", error)


def _description(state: Any, kv: KeyValue) -> dict[str, Any]:
    """Return what Celery lists for a task in a worker's memory.

    If the body is large or cannot be decoded, the arguments are the texts in the headers.
    """
    task_consumer = state.consumer.task_consumer
    stored = decode_message(kv.value)
    message = task_consumer.channel.Message(decoded(stored), channel=task_consumer.channel)
    message.accept = task_consumer.accept
    try:
        body = None if stored.large_body else message.payload
    except KombuError:
        body = None
    request = sys.modules["celery.worker.request"].Request(
        message,
        app=state.app,
        hostname=state.hostname,
        task=state.app.tasks.get(message.headers["task"], state.app.Task),
        body=body or ((), {}, None),
        decoded=True,
    )
    eta = request.eta.isoformat() if request.eta else None
    return {"eta": eta, "priority": PRIORITY, "request": request.info(safe=body is None)}


def _cut_entry(state: Any, listed: Sequence[dict[str, Any]]) -> dict[str, Any]:
    """Return the entry that ends an incomplete list. It has the fields of a task, for monitors."""
    request = {
        "id": CUT_ID,
        "name": CUT_NAME,
        "type": CUT_NAME,
        "args": [],
        "kwargs": {},
        "hostname": state.hostname,
        "time_start": None,
        "acknowledged": False,
        "delivery_info": dict.fromkeys(("exchange", "routing_key", "priority", "redelivered")),
        "worker_pid": None,
    }
    return {"eta": listed[-1]["eta"] if listed else None, "priority": PRIORITY, "request": request}
