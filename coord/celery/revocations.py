"""Stores revocations in the cluster. Celery keeps them only in the memory of running workers.

A process stores a revocation, with its time, before it broadcasts it. As in Celery, it applies to
messages that were sent before it or in the next three hours, such as the retry of a running task.
After that, the task's ID can be reused. A consumer checks its messages for revocations only while
the space contains any.

- The worker that receives the task discards it as usual, stores the state `REVOKED` and sends
  `task_revoked`. `celery inspect scheduled` still lists a delayed task until it is due.
- Without workers, `celery control revoke` reports `No nodes replied`, but the revocation is stored.
- Retries, callbacks and the later tasks of a chain or chord are treated as sent with the first
  message. As with any broker, revoking the result of a chain revokes only its last task.
- A revocation is kept until a week after the latest `eta` that exists in the space at that time.
"""

import hashlib
import json
import logging
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from functools import partial
from typing import Any, NoReturn

import msgspec
lazy from kombu.exceptions import KombuError
lazy from kombu.serialization import loads
lazy from kombu.utils import json as kombu_json

from coord.celery.keys import TIME_DIGITS, Keys, quoted
from coord.celery.stored_message import decode_message
from coord.client import ops
from coord.client.client import Client
from coord.client.retrying import keep_running, until_answered
from coord.protocol.model import KeyValue
from coord.protocol.requests import SortOrder
from coord.recipes.parts.expiry import ExpiryLeases
from coord.recipes.parts.interfaces import only
from coord.recipes.parts.paging import read_keys
from coord.recipes.parts.timer import WallTimer
from coord.recipes.parts.waits import until_changed, until_gone

COVERS_MS = 3 * 3_600_000
"""How long after a revocation newly sent messages are still revoked."""
BACKLOG_MS = 7 * 86_400_000
"""How long a message may wait in its queue after it is due."""
_KEYS_PER_TXN = 256
_NAME_BYTES_MAX = 200

log = logging.getLogger("coord.celery")


def revoked_by(exchange: str, message: Mapping[str, Any]) -> list[bytes]:
    """Return the names of the tasks and stamps that an outgoing control message revokes."""
    if not exchange.endswith(".pidbox") or exchange.startswith("reply."):
        return []
    content_type = message["content-type"]
    try:
        command = loads(
            message["body"], content_type, message["content-encoding"], accept={content_type}
        )
    except KombuError as error:
        log.warning(
            "cannot decode a control command; if it revokes a task, only running workers will "
            "know: %s",
            error,
        )
        return []
    if not isinstance(command, dict) or command.get("destination") or command.get("pattern"):
        return []  # other workers are meant to run it
    arguments = command.get("arguments") or {}
    if command.get("method") in ("revoke", "terminate"):
        return [_name("task", task_id) for task_id in _as_list(arguments.get("task_id"))]
    if command.get("method") == "revoke_by_stamped_headers":
        stamps = arguments.get("headers") or {}
        if isinstance(stamps, list):  # from the command line
            stamps = dict(stamp.partition("=")[::2] for stamp in stamps)
        return _stamp_names(stamps)
    return []


@contextmanager
def known_as_revoked(task_id: str) -> Iterator[None]:
    """Let a worker in this process discard a task during the block, with its signal and result."""
    state = sys.modules.get("celery.worker.state")
    if state is None or task_id in state.revoked:
        yield
        return
    state.revoked.add(task_id)
    try:
        yield
    finally:
        state.revoked.discard(task_id)


class Revocations:
    """The stored revocations of one space. Used on the client's thread only."""

    def __init__(self, client: Client, keys: Keys) -> None:
        self._client = client
        self._keys = keys
        self._leases = ExpiryLeases(client, WallTimer())
        self._may_exist = True

    async def store(self, names: Sequence[bytes]) -> None:
        """Store what `revoked_by` has returned; after an error, some may be stored."""
        now_unix_ms = int(time.time() * 1000)
        delayed = self._keys.delayed
        reply = await self._client.get(
            delayed, prefix=True, limit=1, keys_only=True, sort_order=SortOrder.DESCEND
        )
        due_times = (int(kv.key[len(delayed) :][:TIME_DIGITS], 16) for kv in reply.kvs)
        kept_ms = max(next(due_times, 0) - now_unix_ms, COVERS_MS) + BACKLOG_MS

        async def put(batch: Sequence[bytes]) -> None:
            lease = await self._leases.lease_for(kept_ms, len(batch))
            value = b"%d" % now_unix_ms
            puts = [ops.put(self._keys.revoked + name, value, lease=lease) for name in batch]
            await self._client.txn(success=puts)

        unique_names = list(dict.fromkeys(names))
        for start in range(0, len(unique_names), _KEYS_PER_TXN):
            await self._leases.retrying(partial(put, unique_names[start : start + _KEYS_PER_TXN]))

    async def among(self, messages: Sequence[KeyValue]) -> set[bytes]:
        """Return the keys of the revoked ones among stored messages; retries during outages."""
        if not self._may_exist:
            return set()
        lookups = [
            (kv.key, sent_unix_ms, self._keys.revoked + name)
            for kv in messages
            for sent_unix_ms, name in _names_of(kv.value)
        ]
        if not lookups:
            return set()
        kvs = await until_answered(lambda: read_keys(self._client, [key for *_, key in lookups]))
        return {
            key
            for (key, sent_unix_ms, _), kv in zip(lookups, kvs, strict=True)
            if kv is not None and sent_unix_ms <= int(kv.value) + COVERS_MS
        }

    async def follow(self) -> NoReturn:
        """Watch whether any revocation exists, so that `among` can skip its reads if none does."""
        await keep_running(self._until_changed)

    async def _until_changed(self) -> None:
        client = self._client
        prefix = self._keys.revoked
        reply = await client.get(prefix, prefix=True, limit=1)
        if first := only(reply):
            await until_gone(client, first.key, first.create_revision, reply.revision)
            return
        self._may_exist = False
        try:
            await until_changed(client, prefix, reply.revision, prefix=True)
        finally:
            self._may_exist = True


def _names_of(value: bytes) -> list[tuple[int, bytes]]:
    """Return the names by which a stored message can be revoked, each with when it was sent."""
    try:
        message = decode_message(value)
        headers = kombu_json.loads(message.head).get("headers") or {}
    except msgspec.DecodeError, ValueError:
        return []  # the consumer that receives it reports the error
    if not (headers.get("task") and headers.get("id")):
        return []
    stamps = headers.get("stamps")
    names = [_name("task", headers["id"]), *_stamp_names(stamps if type(stamps) is dict else {})]
    return [(message.sent_unix_ms, name) for name in names]


def _stamp_names(stamps: Mapping[str, Any]) -> list[bytes]:
    return [
        _name("stamp", f"{stamp}={json.dumps(value, sort_keys=True, default=str)}")
        for stamp, values in stamps.items()
        for value in _as_list(values)
    ]


def _as_list(value: Any) -> list[Any]:
    if value is None:
        return []
    return list(value) if isinstance(value, list | tuple) else [value]


def _name(kind: str, text: object) -> bytes:
    name = quoted(str(text))
    short = name if len(name) <= _NAME_BYTES_MAX else hashlib.sha256(name).hexdigest().encode()
    return kind.encode() + b"/" + short
