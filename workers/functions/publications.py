"""Reads and follows the state and streams that a durable function publishes while it runs.

A reader reads what is stored, and watches from the revision of that read. So it misses nothing, and
sends no request while nothing changes.
"""

import asyncio
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing
from typing import Annotated, Any, NamedTuple

import msgspec

from coord.client import ops
from coord.errors import Misuse
from coord.protocol.model import KeyValue
from coord.recipes.parts.interfaces import Following, UntilCompacted, next_batch, only
from coord.recipes.parts.paging import read_page
from coord.recipes.progress import Progress
from coord.workers.codecs.chain import Codecs
from coord.workers.codecs.sealing import unseal_async
from coord.workers.jobs.calls.checks import check_whole
from coord.workers.jobs.errors import JobFailed, RefusedValue
from coord.workers.jobs.fields.names import check_name
from coord.workers.jobs.fields.stored_fields import Since
from coord.workers.jobs.fields.type_notes import read_refusal
from coord.workers.jobs.job import JobId, JobOutcome
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.queries.lookup import find_moved, find_surely
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore
from coord.workers.values.allowed_classes import allowed_by
from coord.workers.values.conversion import convert
from coord.workers.values.note_reader import UNREAD, read_with_note

PAGE_ITEMS = 1_000
OFFSET_MAX = 2**63


class StreamItem[T](msgspec.Struct, frozen=True, array_like=True):
    """One item of a stream.

    Attributes:
        value: what was emitted.
        offset: its position in the stream, from 0 and without gaps.
        step: the `flow.key` of the step that has emitted it.
        index: the position within one attempt of that step, from 0. If the index returns to 0 for
            the same step, the step is being repeated. Discard its earlier items.
    """

    value: T
    offset: int
    step: str
    index: int


class StoredItem(msgspec.Struct, frozen=True, array_like=True, omit_defaults=True):
    """A `StreamItem` with an encoded value, and the encoded type note of that value."""

    value: bytes
    offset: int
    step: str
    index: int
    note: Annotated[bytes, Since(10, is_optional=True)] = b""


class StoredState(NamedTuple):
    """The encoded value of a state, and an encoded type note, which may be of an earlier value."""

    value: bytes
    note: bytes


_decode_item = msgspec.msgpack.Decoder(StoredItem).decode


def item_name(stream: str, offset: int) -> str:
    """Return the key of an item, relative to the streams of its job."""
    return f"{stream}/{offset:016x}"


async def decode_published(
    stored: StoredItem | StoredState, kind: Any, codecs: Codecs | None, subject: str
) -> Any:
    """Return a published value as the type `kind`. Objects are restored, and input is validated.

    Raises:
        Misuse: the value is not of that type; the message begins with `subject`.
        NotKept: an object within it would arrive with a changed attribute.
        Undecodable, StorageUnavailable: see Codec.
    """
    plain = msgspec.msgpack.decode(await unseal_async(codecs, stored.value))
    if stored.note and not allowed_by(kind).is_plain:
        note = msgspec.msgpack.decode(await unseal_async(codecs, stored.note))
        if allowed_by(kind).members and (refusal := read_refusal(note, plain)):
            raise RefusedValue(refusal)
        if (value := read_with_note(note, plain, kind, "")) is not UNREAD:
            return value
    try:
        return convert(plain, kind)
    except (msgspec.ValidationError, TypeError) as error:
        raise Misuse(f"{subject}: {error}") from None


async def read_state(store: JobStore, job_id: JobId, name: str, kind: Any) -> StoredState | None:
    """Return a state, with its note if the type `kind` needs that; None if it was not set.

    Raises:
        UnknownJob: the job is unknown, or no longer known.
    """
    keys = FlowKeys(store.places, job_id)
    kv = only(await store.client.get(keys.state(name)))
    stored = await _add_note(store, kv, keys.state_note(name), kind) if kv else None
    status = await find_moved(store.job_space, job_id)
    return stored if status.id == job_id else await read_state(store, status.id, name, kind)


async def follow_state(
    store: JobStore, job_id: JobId, name: str, kind: Any
) -> AsyncGenerator[StoredState]:
    """Like `read_state`, once the state has a value, and after each change until the job's end.

    Raises:
        JobFailed, UnknownJob, NotKept: as when waiting for the result of the job.
    """
    job_id = (await find_moved(store.job_space, job_id)).id
    keys = FlowKeys(store.places, job_id)
    async with aclosing(_follow_value(store, job_id, keys.state(name))) as kvs:
        async for kv in kvs:
            yield await _add_note(store, kv, keys.state_note(name), kind)


async def _add_note(store: JobStore, state: KeyValue, note_key: bytes, kind: Any) -> StoredState:
    if allowed_by(kind).is_plain:
        return StoredState(state.value, b"")
    note = None
    with UntilCompacted():  # at the value's revision, because another one may have followed
        note = only(await store.client.get(note_key, revision=state.mod_revision))
    note = note or only(await store.client.get(note_key))  # a restore may have written it later
    return StoredState(state.value, note.value if note else b"")


async def follow_progress(store: JobStore, job_id: JobId) -> AsyncGenerator[Progress]:
    """Yield the last progress report of a job, and each further one until the job has ended.

    Raises:
        JobFailed, UnknownJob, NotKept: as when waiting for the result of the job.
    """
    job_id = (await find_moved(store.job_space, job_id)).id
    key = store.places.progress + job_id.encode()
    async with aclosing(_follow_value(store, job_id, key)) as kvs:
        async for kv in kvs:
            yield msgspec.json.decode(kv.value, type=Progress)


async def _follow_value(store: JobStore, job_id: JobId, key: bytes) -> AsyncGenerator[KeyValue]:
    """Yield a key's value, and each change to it, until the job has ended."""
    last_value = None
    async with aclosing(
        _follow_range(store, job_id, key, ops.key_after(key), is_log=False)
    ) as batches:
        async for kvs in batches:
            for kv in kvs:
                if kv.value != last_value:
                    last_value = kv.value
                    yield kv


async def follow_stream(
    store: JobStore, job_id: JobId, name: str, offset: int
) -> AsyncGenerator[list[StoredItem]]:
    """Yield the items of a stream from an offset on, in batches, until the job has ended.

    Raises:
        JobFailed, UnknownJob, NotKept: as when waiting for the result of the job.
    """
    check_whole("offset", offset, 0, OFFSET_MAX)
    first = item_name(check_name("stream", name), offset).encode()
    job_id = (await find_moved(store.job_space, job_id)).id
    streams = FlowKeys(store.places, job_id).streams
    start = streams + first
    end = ops.prefix_end(streams + f"{name}/".encode())
    async with aclosing(_follow_range(store, job_id, start, end, is_log=True)) as batches:
        async for kvs in batches:
            items = []
            for item in (_decode_item(kv.value) for kv in kvs):
                if item.offset == offset:  # a write whose answer was lost is made twice
                    items.append(item)
                    offset += 1
            if items:
                yield items


async def _follow_range(
    store: JobStore, job_id: JobId, start: bytes, end: bytes, *, is_log: bool
) -> AsyncGenerator[Sequence[KeyValue]]:
    """Yield the keys of a range and all later puts until a job has ended, some of them twice.

    With `is_log`, keys are only appended, so that those before the last are not read again.
    """
    job_outcome = asyncio.ensure_future(store.wait(job_id))
    try:
        while True:
            # Check before reading, so that the final read includes the job's last writes.
            had_ended = job_outcome.done()
            page, _ = await read_page(store.client, start, end, PAGE_ITEMS)
            yield page.kvs
            start = ops.key_after(page.kvs[-1].key) if is_log and page.kvs else start
            if page.more:
                continue
            if had_ended:
                break
            with UntilCompacted():
                async with store.client.watch(
                    start, range_end=end, start_revision=page.revision + 1, no_delete=True
                ) as watch:
                    while (kvs := await _wait_for_puts(watch, job_outcome)) is not None:
                        yield kvs
                        start = ops.key_after(kvs[-1].key) if is_log and kvs else start
        if job_outcome.result().state is not State.DONE:
            raise JobFailed(job_id, job_outcome.result())
        # If the job has expired under a slow reader, items may be missing, so raise.
        await find_surely(store.job_space, job_id)
    finally:
        job_outcome.cancel()
        await asyncio.gather(job_outcome, return_exceptions=True)


async def _wait_for_puts(
    watch: Following, job_outcome: asyncio.Future[JobOutcome]
) -> list[KeyValue] | None:
    """Return the next keys of a watch; None if it has none and the job has ended."""
    batch = asyncio.ensure_future(next_batch(watch))
    try:
        await asyncio.wait((batch, job_outcome), return_when=asyncio.FIRST_COMPLETED)
        return [event.kv for event in batch.result().events] if batch.done() else None
    finally:
        batch.cancel()
        await asyncio.gather(batch, return_exceptions=True)
