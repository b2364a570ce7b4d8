"""The versions of a key, and the last changes in a range."""

import asyncio
from collections.abc import AsyncGenerator
from contextlib import aclosing
from itertools import chain

import msgspec

from coord.errors import ErrorCode, Refused, Unavailable
from coord.protocol.model import Cause, Event, KeyValue
from coord.workers.console.coordination.display import KeyVersion, describe_key, key_text
from coord.workers.console.coordination.key_space import KeySpace, Span
from coord.workers.jobs.interfaces import JobClient

VERSIONS_MAX = 20
CHANGES_MAX = 20
FIRST_REVISIONS = 500  # searched for changes when a page is opened
_REPLAYED_MAX = 2_000  # events, so that a page does not follow all writes of a busy cluster
_REPLAY_MS = 10_000


class KeyHistory(msgspec.Struct):
    """Versions of a key, newest first. With `is_compacted`, the older ones are no longer stored."""

    key: str
    versions: list[KeyVersion]
    is_compacted: bool
    after: str


class KeyChange(KeyVersion):
    """A key that was "created", "changed", "expired" or "deleted"."""

    change: str


class KeyChanges(msgspec.Struct):
    """`revision` is the next request's `since`. `is_cut` tells whether changes were omitted."""

    changes: list[KeyChange]
    revision: int
    is_cut: bool


async def versions_of(client: JobClient, key: bytes, revision: int = 0) -> AsyncGenerator[KeyValue]:
    """Yield the versions of a key, newest first; raise Refused at the first compacted one."""
    while kvs := (await client.get(key, revision=revision)).kvs:
        yield kvs[0]
        if kvs[0].version == 1:
            return
        revision = kvs[0].mod_revision - 1


async def read_versions(space: KeySpace, key: bytes, revision: int) -> KeyHistory:
    """Return the versions of a key from a revision (0 for now) back towards its creation."""
    versions: list[KeyVersion] = []
    is_compacted = False
    after = 0
    try:
        async with aclosing(versions_of(space.client, key, revision)) as kvs:
            async for kv in kvs:
                if len(versions) == VERSIONS_MAX:
                    after = versions[-1].mod_revision - 1
                    break
                versions.append(describe_key(kv, space.places, full=True))
    except Refused as error:
        if error.code is not ErrorCode.COMPACTED:
            raise
        is_compacted = True
    return KeyHistory(key_text(key), versions, is_compacted, str(after or ""))


async def read_changes(space: KeySpace, span: Span, since: int) -> KeyChanges:
    """Return changes after a revision, newest first; with 0, those of the last revisions."""
    compact_revision = (await space.client.status()).compact_revision
    revision = (await space.client.txn()).revision
    start = max(since or revision - FIRST_REVISIONS, compact_revision) + 1
    spans = space.spans(*span) if start <= revision else []
    replays = await asyncio.gather(
        *(_replay_events(space, readable_span, start, revision) for readable_span in spans)
    )
    events = sorted(chain(*replays), key=lambda event: -event.kv.mod_revision)
    changes = [
        KeyChange(
            **msgspec.structs.asdict(describe_key(event.kv, space.places)),
            change=_classify_event(event),
        )
        for event in events[:CHANGES_MAX]
    ]
    return KeyChanges(changes, revision, len(events) > CHANGES_MAX or 0 < since < compact_revision)


async def _replay_events(
    space: KeySpace, span: Span, first_revision: int, last_revision: int
) -> list[Event]:
    """Return the events in a key range between two revisions, up to about _REPLAYED_MAX."""
    events: list[Event] = []
    async with space.client.watch(
        span[0], range_end=span[1], start_revision=first_revision
    ) as watch:
        watch.request_progress(last_revision)
        while batch := await watch.take(timeout=_REPLAY_MS / 1000):
            events += (event for event in batch.events if event.kv.mod_revision <= last_revision)
            if batch.revision >= last_revision or len(events) >= _REPLAYED_MAX:
                return events
    raise Unavailable("the cluster did not send the recent changes")


def _classify_event(event: Event) -> str:
    """Return "created", "changed", "expired" or "deleted" for a watch event."""
    if event.kv.version:
        return "created" if event.is_create else "changed"
    return "expired" if event.cause is Cause.EXPIRED else "deleted"
