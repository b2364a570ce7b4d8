"""Lists the queues and tasks of Celery applications, for `coord celery` and the console.

This works without Celery. Message bodies are not decoded: tasks are described by the headers that
Celery writes for this purpose.
"""

import json
from collections import Counter
from collections.abc import Sequence
from enum import Enum
from typing import Any

import msgspec

from coord.celery.keys import Keys, priority_of, space_prefix, unquoted
from coord.celery.prefix_reads import list_keys, read_prefix
from coord.celery.stored_message import decode_message
from coord.client import ops
from coord.protocol.model import KeyValue
from coord.protocol.requests import RangeReply, TxnOp
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.paging import read_keys
from coord.workers.jobs.fleet.holds import read_holds
from coord.workers.jobs.keys import Places
from coord.workers.jobs.role_fallback import if_permitted

SPACES_MAX = 1000
COUNTED_MAX = 10_000
"""How many held and how many later tasks are counted; the store does not count them by queue."""


class TaskLocation(Enum):
    """Where a task is."""

    READY = "ready"  #: in its queue
    HELD = "held"  #: delivered to a worker, which runs it or has prefetched it
    LATER = "later"  #: not yet due


class QueueView(msgspec.Struct, frozen=True):
    """One queue: the number of its tasks by `TaskLocation`, and of waiting connections."""

    space: str
    name: str
    ready: int
    held: int
    later: int
    idle: int


class TaskView(msgspec.Struct, frozen=True):
    """One task that has not ended, as described by its headers."""

    id: str
    name: str
    queue: str
    where: str
    arguments: str
    priority: int
    retries: int = 0
    eta: str = ""
    sent_by: str = ""


async def celery_spaces(client: KeyStore) -> list[str]:
    """Return the spaces that have any keys; "" is the space of URLs that name none."""
    spaces: list[str] = []
    start = b"celery"
    end = ops.prefix_end(b"celery")
    while len(spaces) < SPACES_MAX:
        first = (await client.get(start, range_end=end, limit=1)).kvs
        if not first:
            break
        prefix = first[0].key.partition(b"/")[0] + b"/"
        if prefix == space_prefix("") or prefix.startswith(b"celery."):
            spaces.append(unquoted(prefix[len(b"celery.") : -1]))
        start = ops.prefix_end(prefix)
    return spaces


async def celery_holds(client: KeyStore) -> dict[bytes, tuple[str, ...]]:
    """Describe the holds of each space that the user may read, by its prefix."""
    spaces = [""]
    holds = {}
    with if_permitted():
        spaces = await celery_spaces(client)
    for prefix in map(space_prefix, spaces):
        with if_permitted():
            holds[prefix] = await read_holds(client, Places(prefix))
    return holds


async def celery_queues(client: KeyStore, space: str = "") -> list[QueueView]:
    """Return the queues of a space that were declared or have tasks, sorted by name."""
    keys = Keys(space_prefix(space))
    declared = await list_keys(client, keys.all_declared)
    held = Counter(_held_queue(keys, key) for key in await _held(client, keys))
    later = Counter(keys.delayed_queue(key) for key in await _later(client, keys))
    names = {unquoted(key[len(keys.all_declared) :]) for key in declared}
    views = []
    for name in sorted(names | held.keys() | later.keys()):
        counts: list[TxnOp] = [
            ops.get(keys.ready(name), prefix=True, count_only=True),
            ops.get(keys.idle(name), prefix=True, count_only=True),
        ]
        replies = (await client.txn(success=counts)).replies
        ready, idle = (reply.count for reply in replies if isinstance(reply, RangeReply))
        views.append(QueueView(space, name, ready, held[name], later[name], idle))
    return views


async def celery_tasks(
    client: KeyStore, queue: str, space: str = "", limit: int = 100
) -> list[TaskView]:
    """Return up to `limit` tasks of a queue that have not ended: held, ready, then later."""
    keys = Keys(space_prefix(space))
    held = [key for key in await _held(client, keys) if _held_queue(keys, key) == queue]
    later = [key for key in await _later(client, keys) if keys.delayed_queue(key) == queue]
    tasks = [
        *_tasks(await read_keys(client, held[:limit]), queue, TaskLocation.HELD),
        *_tasks(await read_prefix(client, keys.ready(queue), limit), queue, TaskLocation.READY),
        *_tasks(await read_keys(client, later[:limit]), queue, TaskLocation.LATER),
    ]
    return tasks[:limit]


async def _held(client: KeyStore, keys: Keys) -> list[bytes]:
    return await list_keys(client, keys.all_unacked, COUNTED_MAX)


async def _later(client: KeyStore, keys: Keys) -> list[bytes]:
    return await list_keys(client, keys.delayed, COUNTED_MAX)


def _held_queue(keys: Keys, key: bytes) -> str:
    return unquoted(key[len(keys.all_unacked) :].split(b"/")[1])


def _tasks(kvs: Sequence[KeyValue | None], queue: str, where: TaskLocation) -> list[TaskView]:
    return [_task(kv, queue, where) for kv in kvs if kv is not None]


def _task(kv: KeyValue, queue: str, where: TaskLocation) -> TaskView:
    try:
        head: dict[str, Any] = json.loads(decode_message(kv.value).head)
    except msgspec.DecodeError, ValueError:
        head = {}
    headers = head.get("headers") or {}
    properties = head.get("properties") or {}
    arguments = f"{headers.get('argsrepr') or ''} {headers.get('kwargsrepr') or ''}".strip()
    return TaskView(
        id=str(headers.get("id") or ""),
        name=str(headers.get("task") or ""),
        queue=queue,
        where=where.value,
        arguments=arguments,
        priority=priority_of(properties.get("priority")),
        retries=int(headers.get("retries") or 0),
        eta=str(headers.get("eta") or ""),
        sent_by=str(headers.get("origin") or ""),
    )
