"""Reads the backlogs of Celery queues, from the keys of `coord.celery.keys`.

Celery's workers keep no statistics, so a task that one of them holds is the only sign of progress.
"""

from datetime import datetime
from urllib.parse import unquote

import msgspec

from coord.client import ops
from coord.doctor.finding import Subject, see
from coord.recipes.parts.decoding import UNREADABLE
from coord.recipes.parts.interfaces import KeyStore
from coord.recipes.parts.key_counts import count_by_folder
from coord.recipes.parts.paging import read_each
from coord.workers.doctor.backlog import PATIENCE_MS, Backlog, waiting_text
from coord.workers.jobs.job import DAY_MS
from coord.workers.jobs.role_fallback import if_permitted

_DEFAULT = b"celery/"
_NAMED = b"celery."


class _Message(msgspec.Struct, array_like=True):
    head: str
    body: msgspec.Raw
    expires_unix_ms: int = 0
    large_body: bytes = b""
    sent_unix_ms: int = 0


class _Headers(msgspec.Struct):
    eta: datetime | None = None


class _Head(msgspec.Struct):
    headers: _Headers | None = None


async def read_celery_backlogs(client: KeyStore) -> list[Backlog]:
    """Return the backlogs of all queues with ready tasks, in the spaces that the user may read."""
    spaces = [_DEFAULT]
    backlogs = list[Backlog]()
    with if_permitted():
        spaces += [
            folder for folder in await count_by_folder(client, _NAMED) if folder.endswith(b"/")
        ]
    for space in spaces:
        with if_permitted():
            backlogs += await _read_space_backlogs(client, space)
    return backlogs


async def _read_space_backlogs(client: KeyStore, space: bytes) -> list[Backlog]:
    """Return a backlog for each queue of one Celery space that has ready tasks."""
    folders = await count_by_folder(client, space + b"queue/", 2)
    ready = {prefix: count for prefix, count in folders.items() if prefix.endswith(b"/ready/")}
    if not ready:
        return []
    queues_with_claims = {
        folder.split(b"/")[-2] for folder in await count_by_folder(client, space + b"held/", 2)
    }
    heads = await read_each(client, [ops.get(prefix, prefix=True, limit=1) for prefix in ready])
    space_name = unquote(space[len(_NAMED) : -1])
    backlogs = []
    for (prefix, count), reply in zip(ready.items(), heads, strict=True):
        quoted_name = prefix.split(b"/")[-3]
        name = unquote(quoted_name)
        is_held = quoted_name in queues_with_claims
        if reply.kvs and (since := _decode_waiting_since(reply.kvs[0].value)):
            backlog = Backlog(
                subject=Subject("celery", f"{space_name}{'/' * bool(space_name)}{name}"),
                problem="waiting",
                what=waiting_text(count, "task"),
                since_unix_ms=since,
                patience_ms=DAY_MS if is_held else PATIENCE_MS,
                count=count,
                is_held=is_held,
                why="its workers cannot keep up" if is_held else "no Celery worker consumes them",
                remedy=see("celery queues"),
            )
            backlogs.append(backlog)
    return backlogs


def _decode_waiting_since(value: bytes) -> int:
    """Return the later of a message's send time and ETA in Unix ms; 0 if unreadable."""
    try:
        message = msgspec.msgpack.decode(value, type=_Message)
        headers = msgspec.json.decode(message.head, type=_Head).headers
    except UNREADABLE:
        return 0  # its consumer reports that
    eta_unix_ms = round(headers.eta.timestamp() * 1000) if headers and headers.eta else 0
    return max(message.sent_unix_ms, eta_unix_ms)
