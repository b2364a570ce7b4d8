"""Chords: the last task of a header sends the body, in the transaction that ends the chord.

Each task of the header stores its result under its own key. So a task that runs twice counts once,
and the transaction that stores the last result also shows that it is the last one. The body is sent
on condition that the chord still exists. If two tasks both see the last result, it is sent once. A
body that does not fit into that transaction is stored by it instead; see `unsent.py`.

Keys, after the prefix of the URL: chord/GROUP/size, chord/GROUP/more/ID (tasks added while it ran),
chord/GROUP/part/INDEX-TASK (results), and, after the chord has ended, chord/GROUP/joined.

A chord must not expire while its tasks keep ending. So chord/GROUP/renewed expires long before the
other keys, and the task that finds it missing renews them.

An abandoned chord is kept for about five times `result_chord_expires`.
"""

import logging
import re
from collections.abc import Mapping
from contextlib import AbstractContextManager
from functools import partial
from typing import Any

from celery import states
from celery.canvas import maybe_signature
from celery.exceptions import ChordError
from celery.result import GroupResult
from celery.utils.functional import regen

from coord.celery.batch import send_once
from coord.celery.keys import quoted
from coord.celery.prefix_reads import list_keys, read_prefix
from coord.client import ops
from coord.protocol.requests import RangeReply, TxnOp
from coord.recipes.parts.expiry import ExpiryLeases

JOINED_MS = 600_000
"""How long an ended chord is remembered, in case a task of its header runs twice."""
KEPT_FACTOR = 5
"""How many times longer than `renewed` the others are kept; enough even if one renewal fails."""
NO_INDEX = "~"
"""Stands for the index of a task that has none. It sorts after all digits."""
CONTENT = (b"size", b"more/", b"part/")
_LIKE_A_KEY = re.compile("/(size|more|part|renewed|joined)")

log = logging.getLogger("coord.celery")


class Chords:
    """The chords of one result backend."""

    def __init__(self, results: Any) -> None:
        self._results = results

    def start(self, group: str, size: int) -> None:
        """Start to count the tasks of a header; an ended chord can start again.

        Args:
            group: ID of the header.
            size: how many tasks it has.
        """
        self._results.cluster.run(self._leases.retrying(lambda: self._start(group, size)))

    async def _start(self, group: str, size: int) -> None:
        store = self._results.store
        prefix = self._prefix(group)
        put = ops.put(prefix + b"size", str(size), lease=await store.lease_for(self._kept_ms()))
        if_new = ops.txn([ops.missing(prefix, prefix=True)], [await self._mark_renewed(group)])
        await store.client.txn(success=[if_new, ops.delete(prefix + b"joined"), put])

    def add_task(self, group: str) -> None:
        """Add one task to a header."""
        self._results.cluster.run(self._leases.retrying(lambda: self._add_task(group)))

    async def _add_task(self, group: str) -> None:
        store = self._results.store
        lease = await store.lease_for(self._kept_ms())
        await store.client.put(self._prefix(group) + b"more/", lease=lease, sequence=True)

    def store_structure(self, header: Any) -> None:
        """Store how the results of a header are nested, if they are.

        A generator is not examined, because its tasks are sent one by one as it yields them.
        """
        if type(header[1]) is type(regen(iter(()))):
            return
        group = self._results.app.GroupResult(*header)
        if any(isinstance(member, GroupResult) for member in group.results):
            self._results.save_group(group.id, group)
            self._results.cluster.run(self._keep_structure(group.id))

    def count(self, request: Any, state: str, result: Any) -> None:
        """Store the result of a header's task. If it is the last one, send the body."""
        group = request.group
        task = request.id
        if not group or not task:
            return
        results = self._results
        value = results.encode([task, state, results.encode_result(result, state)])
        index = NO_INDEX if request.group_index is None else f"{int(request.group_index):08d}"
        store_part = partial(self._store_part, group, f"{index}-{task}", value)
        if results.cluster.run(self._leases.retrying(store_part)):
            self._end(group, maybe_signature(request.chord, app=results.app))

    async def _store_part(self, group: str, name: str, value: str | bytes) -> bool:
        """Store a result and return whether all results of the header are there."""
        store = self._results.store
        prefix = self._prefix(group)
        part = prefix + f"part/{name}".encode()
        text = value.encode() if isinstance(value, str) else value
        short = await store.large.shorten(_owner(group), text)
        lease = await store.lease_for(self._kept_ms())
        puts = [*store.large.keep(short, lease), ops.put(part, short, lease=lease)]
        steps: list[TxnOp] = [
            ops.txn([ops.missing(part)], puts),
            ops.get(prefix + b"size"),
            ops.get(prefix + b"more/", prefix=True, count_only=True),
            ops.get(prefix + b"part/", prefix=True, count_only=True),
            ops.get(prefix + b"renewed"),
        ]
        reply = await store.client.txn([ops.missing(prefix + b"joined")], steps)
        if not reply.succeeded:
            return False
        size, more, parts, renewed = (
            op_reply for op_reply in reply.replies if isinstance(op_reply, RangeReply)
        )
        is_complete = bool(size.kvs) and parts.count == int(size.kvs[0].value) + more.count
        if not is_complete and not renewed.kvs:
            await self._renew(group)
        return is_complete

    async def _renew(self, group: str) -> None:
        """Let the time to live of all keys of a chord begin again."""
        store = self._results.store
        prefix = self._prefix(group)
        # Marked first, so that of many tasks that end at the same time only one does the work.
        is_due = [ops.missing(prefix + b"renewed"), ops.missing(prefix + b"joined")]
        if (await store.client.txn(is_due, [await self._mark_renewed(group)])).succeeded:
            keys = [*(await list_keys(store.client, prefix + folder)) for folder in CONTENT]
            await store.keep([*keys, *await store.large.keys_of(_owner(group))], self._kept_ms())
            await self._keep_structure(group)

    async def _mark_renewed(self, group: str) -> TxnOp:
        lease = await self._results.store.lease_for(self._ttl_ms())
        return ops.put(self._prefix(group) + b"renewed", lease=lease)

    async def _keep_structure(self, group: str) -> None:
        """Keep the saved group as long as its chord, and no shorter than other results."""
        results = self._results
        times_ms = (self._kept_ms(), results._ttl_ms())
        keys = await results.store.keys_of(results.get_key_for_group(group))
        await results.store.keep(keys, max(times_ms) if all(times_ms) else 0)

    def _end(self, group: str, body: Any) -> None:
        """Send the body, or its error callbacks if a task of the header has failed."""
        try:
            header_results = self._header_results(group)
        except ChordError as error:
            self._fail(group, body, error)
        except Exception as error:
            log.exception("the results of chord %r cannot be read", group)
            self._fail(group, body, ChordError(f"Join error: {error!r}"))
        else:
            if header_results is None:
                return
            try:
                with self._send_once(group):
                    body.delay(header_results)
            except Exception as error:
                log.exception("the body of chord %r cannot be sent", group)
                self._fail(group, body, ChordError(f"Callback error: {error!r}"))

    def _fail(self, group: str, body: Any, error: ChordError) -> None:
        with self._send_once(group):
            self._results.chord_error_from_stack(body, error)

    def _header_results(self, group: str) -> list[Any] | None:
        """Return the results of a header, nested as its tasks are; None if the chord has ended.

        Raises:
            ChordError: one of its tasks has failed.
        """
        results = self._results
        saved, *parts = results.cluster.run(self._saved_and_parts(group))
        if not parts:
            return None
        task_results = list(map(self._decode, parts))
        members = results.decode(saved)["result"][1] if saved else ()
        if all(inner is None for _, inner in members):  # the program itself may have saved it
            return [result for _, result in task_results]
        by_task = dict(task_results)
        return [_nested_result(member, by_task) for member in members]

    async def _saved_and_parts(self, group: str) -> list[bytes | None]:
        """Return the saved group and, unless the chord has ended, its results in their order."""
        store = self._results.store
        kvs = await read_prefix(store.client, self._prefix(group) + b"part/")
        values = [await store.large.read(kv.value) for kv in kvs]
        (saved,) = await store.read([self._results.get_key_for_group(group)])
        return [saved] if None in values else [saved, *values]

    def _decode(self, value: bytes) -> tuple[str, Any]:
        """Return the ID of a task and what it has returned."""
        task, state, result = self._results.decode(value)
        if state in states.EXCEPTION_STATES:
            result = self._results.exception_to_python(result)
        if state in states.PROPAGATE_STATES:
            error = ChordError(f"Dependency {task} raised {result!r}")
            error.__cause__ = result if isinstance(result, Exception) else None
            raise error
        return task, result

    def _send_once(self, group: str) -> AbstractContextManager[None]:
        """Send the messages of a block if the chord still exists, and delete it."""
        exists = ops.exists(self._prefix(group) + b"size")
        results = self._results
        return send_once(
            results.cluster, results.address, exists, lambda: self._delete(group), self._leases
        )

    async def _delete(self, group: str) -> list[TxnOp]:
        """Return the operations that delete a chord and remember that it has ended."""
        prefix = self._prefix(group)
        lease = await self._results.store.lease_for(JOINED_MS)
        parts = (*CONTENT, b"renewed")
        deletes = [ops.delete(prefix + part, prefix=True) for part in parts]
        large = self._results.store.large.delete_all(_owner(group))
        return [*deletes, large, ops.put(prefix + b"joined", lease=lease)]

    @property
    def _leases(self) -> ExpiryLeases:
        leases: ExpiryLeases = self._results.store.leases
        return leases

    def _prefix(self, group: str) -> bytes:
        prefix: bytes = self._results.address.prefix
        if _LIKE_A_KEY.search(group):  # its keys would lie among those of another chord
            return prefix + b"chord%/" + quoted(group) + b"/"
        return prefix + f"chord/{group}/".encode()  # where workers of all versions count

    def _kept_ms(self) -> int:
        return KEPT_FACTOR * self._ttl_ms()

    def _ttl_ms(self) -> int:
        expires_s = getattr(self._results, "chord_expires", self._results.expires)
        return int(float(expires_s or 0) * 1000)


def _nested_result(saved: Any, results_by_task: Mapping[str, Any]) -> Any:
    """Return the result of a task, or a list for an inner group, as saved by Celery."""
    (task, _parent), members = saved
    if members is None:
        return results_by_task[task]
    return [_nested_result(member, results_by_task) for member in members]


def _owner(group: str) -> bytes:
    """Name a chord as the owner of its large results."""
    return b"chord/" + quoted(group)
