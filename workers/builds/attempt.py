"""One attempt of a build's job: it is elected, and publishes its result under its claim.

An attempt is elected by writing the key `builder`, which requires that the claim of the attempt
named there has ended. Its publication requires its own claim, so an attempt whose worker has lost
its lease publishes nothing. A job that was requested before the last rollback or
deletion is skipped.
"""

from functools import partial
from pathlib import Path
from typing import Self, cast

import msgspec
from attrs import frozen

from coord.client import ops
from coord.client.retrying import until_answered
from coord.protocol.requests import Compare
from coord.recipes.builds.status import DELETED, ROLLBACK, decode_or_none
from coord.recipes.builds.versions import Newest, ResultWithdrawn
from coord.recipes.parts.interfaces import only
from coord.workers.builds.job_versions import ElectedAttempt, JobVersions
from coord.workers.functions.context import Context, Linked, NoRetry, Skip, Snooze
from coord.workers.jobs.job import JobId, enqueued_revision
from coord.workers.jobs.operations.ownership import last_call

AGAIN_S = 2
_DELETED = "the build was deleted after this rebuild was requested"
_ROLLED_BACK = "the build was rolled back after this rebuild was requested"


@frozen
class BuildAttempt:
    """An elected attempt. Its `token`, the revision of its election, is in the name of its blob."""

    _versions: JobVersions
    _guards: tuple[Compare, ...]
    _token: int
    _before: Newest
    _started_unix_ms: int

    @classmethod
    async def begin(cls, versions: JobVersions, context: Context) -> Self:
        """Elect the running attempt.

        Raises:
            Snooze: another attempt is the builder, or this one has lost its claim.
            Skip: a rollback or a deletion has cancelled the request.
            StorageUnavailable: the result could not be stored.
        """
        attempt = ElectedAttempt(context._stored_id, cast("Linked", context._running).claim_token)
        guards, token = await until_answered(partial(_elect, versions, attempt))
        # In this order, a rollback or deletion is either seen now or fails the publication.
        newest_at_start = await until_answered(versions.newest)
        if await until_answered(partial(_is_requested_before, DELETED, versions, context)):
            await _resign(versions, token)
            raise Skip(_DELETED)
        if await until_answered(partial(_is_requested_before, ROLLBACK, versions, context)):
            raise Skip(_ROLLED_BACK)
        await versions.tidy(token)
        await versions.check_blobs(newest_at_start)
        return cls(versions, guards, token, newest_at_start, versions.timer.now_unix_ms())

    async def skip(self) -> None:
        """End an attempt whose function has raised `Skip`. It does not create the build."""
        if self._before.found is None:
            await _resign(self._versions, self._token)

    async def publish(self, result: Path) -> int:
        """Publish the attempt's result, and return the new version number.

        Raises:
            Snooze: the publication was rejected, for example after a rollback or a lost claim.
            NoRetry: the result is one that a rollback has withdrawn.
            StorageUnavailable: the result could not be stored.
        """
        versions = self._versions
        previous = self._before.found
        try:
            content = await versions.store(result, self._token, previous)
        except ResultWithdrawn as error:
            raise NoRetry(str(error)) from None
        took_ms = max(1, versions.timer.now_unix_ms() - self._started_unix_ms)
        request = self._before.status.wish
        published = await until_answered(
            partial(versions.replace, previous, content, took_ms, self._guards, request)
        )
        await versions.discard_unless_published(content, previous, published)
        if (
            published is None
            or published.content != content
            or (previous and published.revision == previous.revision)
        ):
            # The next attempt finds out whether the request still stands.
            raise Snooze(after=0)
        await versions.tidy(self._token)
        return published.version


async def _elect(versions: JobVersions, attempt: ElectedAttempt) -> tuple[tuple[Compare, ...], int]:
    """Make an attempt the builder. Return the conditions of its publication, and its token."""
    jobs = versions.jobs
    key = versions.builder_key
    status = await jobs.find(attempt.job)
    builder_kv = only(await jobs.client.get(key))
    last_builder = decode_or_none(builder_kv, ElectedAttempt)
    if status is None or (
        last_builder and last_builder != attempt and await last_builder.is_running(jobs)
    ):
        raise Snooze(after=AGAIN_S)
    has_claim = ops.created(status.kv.key, "==", attempt.claim_token)
    # Two attempts can both see that no builder is running. This condition lets only one of them
    # win.
    is_unchanged = ops.modified(key, "==", builder_kv.mod_revision if builder_kv else 0)
    reply = await jobs.client.txn(
        [has_claim, is_unchanged], [ops.put(key, msgspec.json.encode(attempt))]
    )
    if not reply.succeeded:
        raise Snooze(after=AGAIN_S)
    is_not_cancelled = ops.missing(jobs.places.cancel(status.id))
    return (has_claim, ops.modified(key, "==", reply.revision), is_not_cancelled), reply.revision


async def _resign(versions: JobVersions, token: int) -> None:
    """Delete an attempt's key `builder`, which is enough for the build to be listed."""
    is_builder = [ops.modified(versions.builder_key, "==", token)]
    resign = [ops.delete(versions.builder_key)]
    await until_answered(partial(versions.client.txn, is_builder, resign))


async def _is_requested_before(event_key: bytes, versions: JobVersions, context: Context) -> bool:
    """Return whether the running job was last requested before a key of the build was written."""
    event = only(await versions.client.get(versions.prefix + event_key))
    if event is None:
        return False
    requested_revision = enqueued_revision(JobId.parse(context.id).item.encode())
    if unique_key := context.job.unique:
        entry_key = versions.jobs.places.unique(unique_key) + context._stored_id.encode()
        if unique_kv := only(await versions.client.get(entry_key)):
            requested_revision = last_call(unique_kv)
    return requested_revision < event.mod_revision
