"""Requests about running jobs from other programs: to cancel them, and to follow their logs."""

import asyncio
from collections.abc import Callable
from typing import Self

from coord.client.retrying import until_answered
from coord.errors import CoordError
from coord.process.event_log import EventLog
from coord.protocol.model import Event, EventKind, KeyValue
from coord.recipes.mirror import Mirror
from coord.workers.child_protocol import LogChunk
from coord.workers.jobs.fields.lineage import cleanup_of
from coord.workers.jobs.interfaces import JobClient
from coord.workers.jobs.job import JobId, enqueued_revision
from coord.workers.jobs.keys import Places
from coord.workers.jobs.lifecycle.durable import FlowKeys
from coord.workers.jobs.logs import LogPiece, encode_piece
from coord.workers.worker.held_job import HeldJob

ASK_S = 0.2  # interval of requests for one log
FROM_START = -1

log = EventLog("workers")


class Requests:
    """All requests of one kind. Enter it as a context manager before calling its methods."""

    def __init__(self, client: JobClient, prefix: bytes) -> None:
        self.requests = Mirror(client, prefix)
        """A local copy of the requests. It is usually empty, which callers may check first."""

    async def __aenter__(self) -> Self:
        await self.requests.__aenter__()
        return self

    async def __aexit__(self, *error: object) -> None:
        await self.requests.__aexit__(None, None, None)

    async def run(self) -> None:
        """Keep the copy up to date, until cancelled."""
        while True:
            await self._wait_for_changes()

    async def _wait_for_changes(self) -> tuple[Event, ...]:
        """Wait for new and ended requests; continues after outages of the cluster."""
        return await until_answered(self.requests.change)


class CancelRequests(Requests):
    """Requests to cancel jobs, as written by any program, for the worker that holds the jobs."""

    def __init__(self, client: JobClient, places: Places) -> None:
        super().__init__(client, places.cancels)
        self._places = places

    def reason(self, job: JobId) -> str | None:
        """Return the reason if this job is to be cancelled, else None."""
        request = self.requests.keys.get(self._places.cancel(job))
        return None if request is None else request.value.decode(errors="replace")

    def postpones(self, held: HeldJob) -> bool:
        """Tell whether a job must wait, because a cancellation by tag is about to reach it."""
        requests = self.requests.keys
        job = held.job
        if not (requests and job.tags) or cleanup_of(job._lineage.ancestors):
            return False
        if FlowKeys(self._places, held.id).undo in requests:
            return False
        # A job that is enqueued after the cancellation may arrive before the request's deletion.
        revision = 0 if job._spawned_in else enqueued_revision(held.id.item.encode())
        found = (requests.get(self._places.postponed_tag(tag)) for tag in job.tags)
        return any(request.mod_revision > revision for request in found if request)

    async def new_requests(self) -> list[tuple[str, str]]:
        """Wait for changes; return the job id and reason of each request among them."""
        kvs = (event.kv for event in await self._wait_for_changes() if event.kind is EventKind.PUT)
        return [
            (kv.key.removeprefix(self._places.cancels).decode(), kv.value.decode(errors="replace"))
            for kv in kvs
        ]


class LogFeeds(Requests):
    """Forwards the logs of one worker's running jobs to the programs that follow them.

    A follower writes a request under its own lease. The worker asks the child process for new
    output, puts it under the follower's lease where the follower watches, and only then asks again.
    Output thus never accumulates, everything is deleted with the follower, and a log without a
    follower costs nothing.
    """

    def __init__(
        self, client: JobClient, places: Places, worker: str, ask: Callable[[str, int], None]
    ) -> None:
        """Prepare; nothing is sent.

        Args:
            client: connection to the store.
            places: the keys of the space.
            worker: the name of the worker.
            ask: requests the output of a job, by id, after a byte of its log; the answer must be
                given to `pass_on`. Does nothing if the job does not run here.
        """
        super().__init__(client, places.log_wishes)
        self._client = client
        self._places = places
        self._worker = worker
        self._request_output = ask
        self._sent: dict[bytes, tuple[int, int]] = {}
        """For each request: the attempt, and the end of the output passed on so far."""

    async def follow(self) -> None:
        """Handle new and ended requests for logs until cancelled."""
        while True:
            for event in await self._wait_for_changes():
                if event.kind is EventKind.PUT:
                    self._request_output(self._places.job_of_log_wish(event.kv.key), FROM_START)
                else:
                    self._sent.pop(event.kv.key, None)

    def started(self, held: HeldJob) -> None:
        """Request the log of a job that was just given to a child, if it has a follower."""
        if self._requests_for(str(held.id)):
            self._request_output(str(held.id), FROM_START)

    async def pass_on(self, held: HeldJob, said: LogChunk) -> None:
        """Put new output of a job where its followers watch; ask for more unless it has ended."""
        job = str(held.id)
        end_offset = said.start + len(said.data)
        for request in self._requests_for(job):
            attempt, sent_offset = self._sent.get(request.key, (held.attempt, FROM_START))
            if attempt != held.attempt:
                sent_offset = FROM_START
            if sent_offset < end_offset or said.is_last:
                new_data = said.data[max(0, sent_offset - said.start) :]
                start = end_offset - len(new_data)
                piece = LogPiece(
                    held.attempt, self._worker, start, new_data, said.is_last, held.started_unix_ms
                )
                if await self._try_put_piece(request, piece):
                    self._sent[request.key] = (held.attempt, end_offset)
        if not said.is_last:
            await asyncio.sleep(ASK_S)
            if followers := self._requests_for(job):
                self._request_output(
                    job, min(self._sent.get(request.key, (0, 0))[1] for request in followers)
                )

    async def _try_put_piece(self, request: KeyValue, piece: LogPiece) -> bool:
        """Write a piece of a log under its follower's lease; return whether that succeeded."""
        try:
            key = self._places.log_piece(request.key)
            await self._client.put(key, encode_piece(piece), lease=request.lease)
        except CoordError as error:  # the follower has ended, or the cluster cannot be reached
            log.debug("cannot forward a job's log", key=request.key, error=str(error))
            return False
        return True

    def _requests_for(self, job: str) -> list[KeyValue]:
        """Return the requests of all followers of a job's log."""
        prefix = self._places.log_wish(job)
        return [kv for key, kv in self.requests.keys.items() if key.startswith(prefix)]
