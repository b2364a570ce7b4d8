"""The versions of a build that is computed by a job, and the key that names its builder."""

import logging
from collections.abc import Awaitable, Callable

import msgspec

from coord.errors import CoordError
from coord.recipes.blobs import BlobStore
from coord.recipes.builds.publications import Publication
from coord.recipes.builds.status import decode_or_none
from coord.recipes.builds.versions import Versions
from coord.recipes.parts.interfaces import only
from coord.workers.jobs.states import State
from coord.workers.jobs.store import JobStore

BUILDER = b"builder"
REQUEST_AGAIN_MS = 300_000  # between the requests of one view to replace the same lost version

log = logging.getLogger("coord.workers")


class ElectedAttempt(msgspec.Struct, frozen=True):
    """The value of `builder`: the attempt that was elected last. It leads while its claim lasts.

    Attributes:
        job: the id of its job.
        claim_token: the token of its claim.
    """

    job: str
    claim_token: int

    async def is_running(self, jobs: JobStore) -> bool:
        """Return whether this attempt still holds the claim on its job."""
        status = await jobs.find(self.job)
        if status is None or status.state is not State.RUNNING:
            return False
        return status.kv.create_revision == self.claim_token


class JobVersions(Versions):
    """The versions that the job function `name` computes. `enqueue` requests another."""

    is_listed = False

    def __init__(
        self,
        jobs: JobStore,
        name: str,
        blobs: BlobStore | None = None,
        enqueue: Callable[[], Awaitable[object]] | None = None,
    ) -> None:
        super().__init__(jobs.client, jobs.places.build(name), blobs)
        self.jobs = jobs
        self.timer = jobs.job_space.timer
        self.builder_key = self.prefix + BUILDER
        self._enqueue = enqueue
        self._lost_revision = 0
        self._requested_unix_ms = 0

    async def report_lost(self, revision: int) -> None:
        """Enqueue the job, because the data of the version of `revision` is lost.

        A view calls this after every failed download, so a repeated call must not repeat the build.
        """
        now_unix_ms = self.timer.now_unix_ms()
        is_recent = now_unix_ms < self._requested_unix_ms + REQUEST_AGAIN_MS
        if self._enqueue is None or (revision == self._lost_revision and is_recent):
            return
        if (
            await self._find_running_builder() is not None
        ):  # its result will replace the lost version
            return
        if (await self.client.txn(self.may_rebuild(revision))).succeeded:
            await self._enqueue()
            self._lost_revision = revision
            self._requested_unix_ms = now_unix_ms

    async def _find_running_builder(self) -> ElectedAttempt | None:
        builder = decode_or_none(only(await self.client.get(self.builder_key)), ElectedAttempt)
        return builder if builder and await builder.is_running(self.jobs) else None

    async def roll_back(
        self, to: int, *, expected_newest: int | None = None, verifies: bool = True
    ) -> Publication:
        """Roll back, and cancel the attempt that is running, to free its worker."""
        published = await super().roll_back(to, expected_newest=expected_newest, verifies=verifies)
        try:
            builder = await self._find_running_builder()
            if builder and builder.claim_token < published.revision:
                await self.jobs.cancel(builder.job, "the build was rolled back")
        except CoordError as error:
            log.warning("the running rebuild was not stopped, but cannot publish: %s", error)
        return published
