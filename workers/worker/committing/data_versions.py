"""Adds the data version that a job has stated to its outcome, or logs why it has no effect."""

import hashlib

import msgspec
from msgspec.structs import replace

from coord.errors import CoordError
from coord.workers.jobs.fleet.data_epoch import read_data_epoch
from coord.workers.jobs.queries.partition_versions import prepare_success_record
from coord.workers.jobs.run_info import run_of
from coord.workers.worker.held_job import End, HeldJob
from coord.workers.worker.session_context import SessionContext
lazy from coord.workers.gates.run_reads import read_schedule_as

_DIGEST_CHARS = 32


class _Schedule(msgspec.Struct, frozen=True):
    recompute_ms: int = 0


class VersionRecorder:
    """Prepares the outcomes of one session's jobs that have called `ctx.data_version`."""

    def __init__(self, context: SessionContext) -> None:
        self._context = context
        self._warned: set[tuple[str, str]] = set()

    async def add_version(self, held: HeldJob, success: End, version: bytes) -> End:
        """Return a success with its version. After an error it has none, and counts as a change."""
        try:
            return await self._add_version(held, success, version)
        except CoordError as error:
            self._context.log.warning(
                "cannot compare a data version, so the job counts as a change",
                job=str(held.id),
                error=str(error),
            )
            return success

    async def _add_version(self, held: HeldJob, success: End, version: bytes) -> End:
        client = self._context.client
        places = self._context.places
        epoch = await read_data_epoch(client, places)
        digest = hashlib.sha256(epoch + version).hexdigest()[:_DIGEST_CHARS]
        if held.job.partition:
            record = await prepare_success_record(
                client,
                places,
                held.id,
                held.job,
                digest=digest,
                claim_revision=held.token,
                may_have_run_twice=held.may_have_run_twice,
            )
            return replace(success, partition_record=record)
        if run := run_of(held.job):
            schedule = await read_schedule_as(client, places, run.schedule, _Schedule)
            if schedule and not schedule.recompute_ms:
                self._warn_once(held, "the schedule of its pipeline does not have `recompute`")
        return replace(success, ending=replace(success.ending, _data_version=digest))

    def _warn_once(self, held: HeldJob, reason: str) -> None:
        name = held.job.name
        if (name, reason) not in self._warned:
            self._warned.add((name, reason))
            self._context.log.warning("ctx.data_version has no effect", name=name, reason=reason)
